# Builds all files of a tag of `make release`, attests them, and attaches them to a draft. A maintainer publishes the draft.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
    timeout-minutes: 120
    strategy:
      matrix:
        arch: [amd64, arm64, macos]
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$PWD"
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup default 1.100.1
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - run: make packages ARCH=${{ matrix.arch }} PROFILE=dist
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: ${{ matrix.arch }}
          path: target/packages/
          if-no-files-found: error

  # The lock files name every library, and also the tools that build and test Swarm.
  bill-of-materials:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      # Each commit of the action names one version of Syft.
      - id: syft
        uses: anchore/sbom-action/download-syft@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
      - env:
          SYFT: ${{ steps.syft.outputs.cmd }}
          SYFT_JAVASCRIPT_INCLUDE_DEV_DEPENDENCIES: "true"
        run: |
          version=${GITHUB_REF_NAME#v}
          install -D -m 644 -t locks Cargo.lock web/package-lock.json
          "$SYFT" scan dir:locks --source-name swarm --source-version "$version" --output "cyclonedx-json=swarm-$version.cdx.json"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: bill-of-materials
          path: swarm-*.cdx.json
          if-no-files-found: error

  # Only this job may write and sign, and it runs no code of the repository or of its dependencies.
  draft:
    needs: [packages, bill-of-materials]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # Creates the draft.
      id-token: write # Gets the certificate that signs the attestation.
      attestations: write # Stores the attestation.
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          merge-multiple: true
      - run: sha256sum swarm* >SHA256SUMS
      # The attestation comes first, so that no draft exists without one. Without a predicate, the action attests the build provenance.
      - uses: actions/attest@59d89421af93a897026c735860bf21b6eb4f7b26 # v4.1.0
        with:
          subject-path: |
            swarm*
            SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Swarm ${GITHUB_REF_NAME#v}"
          --notes "CHANGELOG.md lists the changes." swarm* SHA256SUMS
