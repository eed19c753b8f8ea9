# Builds the files of a release for a tag such as v0.4.0, and attaches them to a draft (docs/operations/releases.md).
# The secret SIGNING_KEY, an armored GnuPG key without a passphrase, signs the checksums.
name: Release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - name: Demand the signing key before the long build
        env:
          HAS_KEY: ${{ secrets.SIGNING_KEY != '' }}
        run: |
          [ "$HAS_KEY" = true ] || { echo "::error::the secret SIGNING_KEY is missing"; exit 1; }
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: mamba-org/setup-micromamba@v2
      - name: Check the tag, and install Rust
        run: |
          grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)"
      - run: ci/release
      - run: ci/package-check dist
      - name: Build and save the image
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --tag "holdfast:$version" --file deploy/container/Containerfile .
          docker run --rm "holdfast:$version" version
          docker save "holdfast:$version" | gzip >"dist/holdfast_${version}_image_$ARCHITECTURE.tar.gz"
      - name: Keep only one copy of the chart
        if: matrix.architecture != 'amd64'
        run: rm dist/*.tgz
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: ${{ matrix.architecture }}
          path: dist/holdfast*
  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          path: dist
          merge-multiple: true
      - name: Write and sign the checksums
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          gpg --batch --import <<<"$SIGNING_KEY"
          key=$(gpg --list-secret-keys --with-colons | awk -F: '$1 == "fpr" { print $10; exit }')
          export HOLDFAST_SIGNING_KEY=${key:?SIGNING_KEY has no secret key}
          ci/lib/checksums dist
      - uses: actions/attest-build-provenance@e8998f949152b193b063cb0ec769d69d929409be # v2.4.0
        # GitHub refuses attestations in most private repositories.
        if: ${{ !github.event.repository.private }}
        with:
          subject-path: dist/holdfast*
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/*
