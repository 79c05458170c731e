name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The release checks run once a week. An advisory can also appear without a commit.
  schedule:
    - cron: '17 4 * * 1'
  workflow_dispatch:
  # release.yml waits for these jobs.
  workflow_call:

permissions:
  contents: read

env:
  # Each new version of clippy has new warnings, so a commit raises this version.
  RUSTUP_TOOLCHAIN: 1.95.0

# The jobs run on the same Ubuntu as release.yml.
jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # The tests of network partitions make network namespaces, which needs root. Each variable is passed by name,
      # because sudo-rs ignores a bare --preserve-env.
      - run: sudo env "PATH=$PATH" "HOME=$HOME" "CI=$CI" "RUSTUP_TOOLCHAIN=$RUSTUP_TOOLCHAIN" .ci/run
      # A test that is skipped as too slow every week no longer reaches its case.
      - name: List the skipped tests
        run: sed 's/^/- /' target/ci.skipped | tee -a "$GITHUB_STEP_SUMMARY"

  list-release-checks:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
      # The job `tests` is the check `ci`.
      - id: list
        run: echo "names=$(scripts/release-check --list | jq -cRn '[inputs] - ["ci"]')" >>"$GITHUB_OUTPUT"

  release-check:
    needs: list-release-checks
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list-release-checks.outputs.names) }}
    steps:
      - uses: actions/checkout@v7
        with:
          # `make compat` builds the released versions from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: sudo env "PATH=$PATH" "HOME=$HOME" "CI=$CI" "RUSTUP_TOOLCHAIN=$RUSTUP_TOOLCHAIN" make release-check ARGS=${{ matrix.name }}
      - name: Show the log
        if: always()
        run: cat target/release-check/*/*.log
      - name: List the skipped tests
        run: find target -maxdepth 2 -name skipped -exec sed 's/^/- /' {} + | tee -a "$GITHUB_STEP_SUMMARY"

  oldest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - name: Compile with the rust-version of Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\([^"]*\)".*/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" check --locked --all-targets

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # A later version may need a newer Rust.
      - run: cargo install --locked cargo-deny@0.22.3
      - run: cargo deny --locked check advisories licenses sources
