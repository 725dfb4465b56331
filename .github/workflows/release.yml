# Builds all files of a tag of `make release`, and attaches them to a draft. A maintainer publishes the draft.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 120
    strategy:
      matrix:
        arch: [amd64, arm64, macos]
    steps:
      - uses: actions/checkout@v4
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$PWD"
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make packages ARCH=${{ matrix.arch }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/packages/
          if-no-files-found: error

  # The lock files name every library, and also the tools that build and test Swarm.
  bill-of-materials:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - id: syft
        uses: anchore/sbom-action/download-syft@v0
      - env:
          SYFT: ${{ steps.syft.outputs.cmd }}
          SYFT_JAVASCRIPT_INCLUDE_DEV_DEPENDENCIES: "true"
        run: |
          version=${GITHUB_REF_NAME#v}
          install -D -m 644 -t locks Cargo.lock web/package-lock.json
          "$SYFT" scan dir:locks --source-name swarm --source-version "$version" --output "cyclonedx-json=swarm-$version.cdx.json"
      - uses: actions/upload-artifact@v4
        with:
          name: bill-of-materials
          path: swarm-*.cdx.json
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository or of its dependencies.
  draft:
    needs: [packages, bill-of-materials]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum swarm* >SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Swarm ${GITHUB_REF_NAME#v}"
          --notes "CHANGELOG.md lists the changes." swarm* SHA256SUMS
