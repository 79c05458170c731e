# shellcheck shell=sh
# Sourced by get-redis and get-cc: install a package with whatever package manager this machine has.

# For how many seconds to wait for another apt, which often runs on a new machine.
APT_PATIENCE=600

# Runs apt-get update with $as_root. apt can wait for the lock of dpkg, but not for that of its lists.
update_apt_lists() {
    waited=0
    # shellcheck disable=SC2086 # $as_root is a list of words.
    until said=$($as_root env LC_ALL=C apt-get update -q 2>&1); do
        case $said in *'Could not get lock'*) ;; *) break ;; esac
        [ $((waited += 1)) -le $APT_PATIENCE ] || break
        sleep 1
    done
    printf '%s\n' "$said"
}

# install_packages WHAT MANAGER=PACKAGES...
#
# Installs the PACKAGES (separated by spaces) listed for the first MANAGER found here. Quiet when
# that works; else WHAT, the reason and the one thing to type go to stderr and the status is 1.
install_packages() {
    what=$1
    shift
    for choice in "$@"; do
        manager=${choice%%=*}
        packages=${choice#*=}
        command -v "$manager" >/dev/null 2>&1 || continue
        case $manager in
            apt-get) command="apt-get install -y --no-install-recommends $packages" ;;
            dnf) command="dnf install -y $packages" ;;
            apk) command="apk add $packages" ;;
            pacman) command="pacman -Sy --noconfirm --needed $packages" ;;
            brew) command="brew install $packages" ;;
            *) continue ;;
        esac
        if [ "$manager" = brew ]; then
            as_root='' # Homebrew refuses to run as root
        elif [ "$(id -u)" -eq 0 ]; then
            as_root=''
        elif command -v sudo >/dev/null 2>&1 && sudo -n true 2>/dev/null; then
            as_root='sudo -n'
        else
            [ "$manager" != apt-get ] || command="apt-get update && $command"
            echo "${0##*/}: $what is missing and only root can install it; type as root: $command" >&2
            return 1
        fi
        echo "${0##*/}: $what is missing; installing it: $command" >&2
        ! pgrep -x 'apt|apt-get|dpkg|unattended-upgr' >/dev/null 2>&1 || echo "${0##*/}: waiting for another apt to finish" >&2
        # Split on purpose: $as_root and $command are words made above.
        # shellcheck disable=SC2086
        if log=$(
            if [ "$manager" = apt-get ]; then
                # env, because sudo does not pass the caller's variables on. A failed update may
                # still leave lists that are good enough, so the installation decides.
                update_apt_lists
                $as_root env DEBIAN_FRONTEND=noninteractive $command -o DPkg::Lock::Timeout="$APT_PATIENCE"
            else
                $as_root $command
            fi 2>&1 </dev/null
        ); then
            return 0
        fi
        printf '%s\n' "$log" >&2
        echo "${0##*/}: '$command' failed (its output is above); install $what by hand, then try again" >&2
        return 1
    done
    echo "${0##*/}: $what is missing and no known package manager is here; install $what, then try again" >&2
    return 1
}
