# Calls the same targets as .ci/run, and builds with the oldest supported Rust. Each target installs what it needs.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  check:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$PWD"
      - run: make check

  test:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        debian: [bookworm, trixie]
    container:
      image: rust:1.95-${{ matrix.debian }}
      # The tests create namespaces and start dockerd. The volume keeps its data off the container's overlay file system.
      options: --privileged --init --volume /tmp
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: make test

  oldest-rust:
    runs-on: ubuntu-24.04
    # The version is `rust-version` of Cargo.toml.
    container: rust:1.91-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: make build
