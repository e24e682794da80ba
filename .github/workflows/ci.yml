# Runs all checks and tests, and audits the dependencies. The weekly run finds new advisories.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  verify:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
      volumes: ["/mnt/tmp:/tmp", "/mnt/cache:/cache"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .github/prepare.sh
      - uses: actions/cache@v4
        with:
          path: |
            /cache
            /usr/local/cargo/registry
          key: verify-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'scripts/rocksdb*.sh') }}
      - run: rustup component add rustfmt clippy
      - run: make verify
      - name: Keep executables out of the cache, because a new checkout rebuilds them
        run: find /cache/target/debug -maxdepth 2 -type f -executable ! -name '*.so' -delete

  test:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-long]
    runs-on: ubuntu-24.04
    # Each also builds RocksDB and the Go peers, and two vCPUs of a hosted runner are slow.
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      # The tests run containers, and create network namespaces and cgroups.
      options: --privileged --cgroupns=host --init --shm-size=2g
      # A data directory cannot be on the container's overlayfs.
      volumes: ["/mnt/tmp:/tmp", "/mnt/cache:/cache"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .github/prepare.sh
      - run: make ${{ matrix.target }}

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make audit
        env:
          RAFTSMAN_REQUIRE_ADVISORIES: "1"
