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
  quick:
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
          key: quick-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'scripts/rocksdb*.sh') }}
      - run: rustup component add rustfmt clippy
      - run: make verify
      - run: make test-quick
      - name: Keep executables out of the cache, because a new checkout rebuilds them
        run: find /cache/target/debug -maxdepth 2 -type f -executable ! -name '*.so' -delete

  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    # About an hour on two fast cores, plus RocksDB and the Go peers. Two vCPUs of a hosted runner can take twice as long.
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
      - run: make test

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
