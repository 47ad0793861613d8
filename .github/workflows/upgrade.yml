# Runs `make upgrade` if a change can affect what nodes of different versions send to each other.
name: Upgrade

on:
  push:
    branches: [main]
    paths:
      - schema/src/command*
      - schema/src/command*/**
      - scrapd/decide/src/apply/proposal_policy*
      - scrapd/src/consensus*
      - scrapd/src/consensus*/**
      - tests/daemons/upgrade/**
      - .github/workflows/upgrade.yml
  pull_request:
    paths:
      - schema/src/command*
      - schema/src/command*/**
      - scrapd/decide/src/apply/proposal_policy*
      - scrapd/src/consensus*
      - scrapd/src/consensus*/**
      - tests/daemons/upgrade/**
      - .github/workflows/upgrade.yml
  workflow_dispatch:

permissions:
  contents: read

jobs:
  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
      - name: Test
        run: make upgrade
