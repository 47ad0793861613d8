# Runs tests/vm/freebsd on official images of FreeBSD. The runners have KVM.
name: FreeBSD

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        release: ["14.4", "15.1"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Load OpenZFS for the Linux node of the mixed cluster
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends zfsutils-linux
          sudo modprobe zfs
      - name: Download the image
        working-directory: ${{ runner.temp }}
        env:
          FOLDER: https://download.freebsd.org/releases/VM-IMAGES/${{ matrix.release }}-RELEASE/amd64/Latest
          IMAGE: FreeBSD-${{ matrix.release }}-RELEASE-amd64-BASIC-CLOUDINIT-ufs.qcow2.xz
        run: |
          curl -fsSL --retry 3 --remote-name-all "$FOLDER/$IMAGE" "$FOLDER/CHECKSUM.SHA256"
          sha256sum --check --ignore-missing CHECKSUM.SHA256
          xz --decompress --stdout "$IMAGE" >freebsd.qcow2
      - name: Test
        run: >-
          sudo env "PATH=$PATH" "HOME=$HOME"
          "SCRAP_FREEBSD_IMAGE=$RUNNER_TEMP/freebsd.qcow2" make platform-freebsd
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.release }}
          path: target/freebsd-vm/*.log
