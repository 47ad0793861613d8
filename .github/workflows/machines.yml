# Tests the packages in virtual machines, for the nightly run and for a release.
name: Machines

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    # The image of the machines is built with the tools and the keys of Debian.
    container:
      image: rust:1-bookworm
      options: --privileged
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        target: [test-real, test-arm]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The last release is built from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - run: rustup toolchain install
      - run: make ${{ matrix.target }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.target }}
          path: |
            target/vm/*/commands
            target/vm/*/transcript
