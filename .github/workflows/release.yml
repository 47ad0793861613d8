# Builds, signs and publishes the release of a tag. "Releases" in CONTRIBUTING.md lists the settings that it needs.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

concurrency: release

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version and the changelog
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::Cargo.toml has the version $version"; exit 1; }
          grep -qxF "## $version" CHANGELOG.md || { echo "::error::CHANGELOG.md has no section $version"; exit 1; }

  packages:
    needs: version
    runs-on: ubuntu-24.04
    # The packages are built on Debian only.
    container: rust:1-bookworm
    timeout-minutes: 120
    strategy:
      matrix:
        include:
          - { name: linux-amd64, make: packages ARCHES=amd64 }
          - { name: linux-arm64, make: packages ARCHES=arm64 }
          - { name: linux-armhf, make: packages ARCHES=armhf }
          - { name: freebsd-amd64, make: packages-freebsd FREEBSD_ARCHES=amd64 }
          - { name: freebsd-arm64, make: packages-freebsd FREEBSD_ARCHES=arm64 }
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The packages get the time of the commit, but the checkout belongs to another user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install
      - run: make ${{ matrix.make }}
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.name }}
          path: target/packages/scrap*
          if-no-files-found: error

  machines:
    needs: version
    uses: ./.github/workflows/machines.yml

  macos:
    needs: version
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: rustup target add aarch64-apple-darwin x86_64-apple-darwin
      - run: cargo build --locked --release -p scrapctl --target aarch64-apple-darwin --target x86_64-apple-darwin
      - run: target/aarch64-apple-darwin/release/scrapctl --version
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/*-apple-darwin/release/scrapctl
          if-no-files-found: error

  macos-archives:
    needs: macos
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: macos
          path: target
      - run: rustup toolchain install
      - run: scrapd/package/pack-macos arm64 target/aarch64-apple-darwin/release/scrapctl target/packages
      - run: scrapd/package/pack-macos amd64 target/x86_64-apple-darwin/release/scrapctl target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages-macos
          path: target/packages/scrap*
          if-no-files-found: error

  # Only this job gets the key. It runs no compiler and no program of the release.
  sign:
    needs: [packages, machines, macos-archives]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/packages
      - name: Sign
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          [ -n "$SIGNING_KEY" ] || { echo '::error::the environment "release" has no secret SIGNING_KEY'; exit 1; }
          GNUPGHOME=$(mktemp -d)
          export GNUPGHOME
          trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
          printenv SIGNING_KEY | gpg --batch --import
          make downloads KEY="$(gpg --list-secret-keys --with-colons | awk -F : '$1 == "fpr" { print $10; exit }')"
      - uses: actions/upload-artifact@v4
        with:
          name: downloads
          path: target/downloads
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/downloads

  install:
    needs: sign
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: downloads
      - name: Install from a local server
        run: |
          url=http://127.0.0.1:8080
          python3 -m http.server --bind 127.0.0.1 8080 >"$RUNNER_TEMP/server.log" 2>&1 &
          curl -fsS --retry 8 --retry-connrefused "$url/install.sh" | sudo sh -s "$url" --minimal
          [ "$(scrapctl --version | cut -d ' ' -f 2)" = "${GITHUB_REF_NAME#v}" ]

  assets:
    needs: install
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: downloads
          path: target/downloads
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { found = $2 == version; next } found' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "SCRAP ${GITHUB_REF_NAME#v}" --notes-file notes.md \
            target/downloads/{scrap*,SHA256SUMS*,install.sh}

  download-address:
    needs: assets
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
