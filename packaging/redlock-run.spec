Name: redlock-run
Version: @VERSION@
Release: 1
Summary: @SUMMARY@
# The C library is linked statically. THIRD-PARTY-NOTICES has its licence, and those of the Rust crates.
License: (Apache-2.0 OR MIT) AND LGPL-2.1-or-later
Recommends: ca-certificates
# One file that runs on any Linux, and examples that nobody has to run.
AutoReqProv: no

# The files are complete, and may be for another processor.
%global debug_package %{nil}
%global _build_id_links none
%global __os_install_post %{nil}

%install
mkdir -p %{buildroot}
cp -a %{tree}/. %{buildroot}/

%files
/usr/bin/redlock-run
/usr/share/man/man1/redlock-run.1.gz
%doc /usr/share/doc/redlock-run
%license /usr/share/licenses/redlock-run
# Where no shell has made these folders, they go with the last package that has a file there.
%dir /usr/share/bash-completion
%dir /usr/share/bash-completion/completions
/usr/share/bash-completion/completions/redlock-run
%dir /usr/share/zsh
%dir /usr/share/zsh/site-functions
/usr/share/zsh/site-functions/_redlock-run
%dir /usr/share/fish
%dir /usr/share/fish/vendor_completions.d
/usr/share/fish/vendor_completions.d/redlock-run.fish
