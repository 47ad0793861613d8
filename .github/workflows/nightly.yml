# Runs `make test-all`, the tests in virtual machines, and the Rust tests under load every night.
name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  machines:
    uses: ./.github/workflows/machines.yml

  test-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The last release is built from the history.
          fetch-depth: 0
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - run: rustup toolchain install
      - name: Load OpenZFS
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends zfsutils-linux
          sudo modprobe zfs
      - name: Test
        run: sudo env "PATH=$PATH" "HOME=$HOME" CI=true make test-all
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/tests/*.log

  # Equal code and seeds must give equal results, also on a busy machine. Ten runs in a row would outlast a job.
  under-load:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        run: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - run: rustup toolchain install
      - name: Test beside a busy loop
        run: |
          while :; do :; done &
          sudo env "PATH=$PATH" "HOME=$HOME" CI=true tests/run 'default() - binary(scripts)'
