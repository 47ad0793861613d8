# Runs `make test` and `make test-long`.
name: Tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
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
        run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/tests/*.log
