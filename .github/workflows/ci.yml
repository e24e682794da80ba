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
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    # About an hour on two fast cores, plus RocksDB and the Go peers. Two vCPUs of a hosted runner can take twice as long.
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      # The tests run containers, and create network namespaces and cgroups.
      options: --privileged --cgroupns=host --init
      # A data directory cannot be on the container's overlayfs.
      volumes: ["/mnt/tmp:/tmp"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/peers/go.mod
          cache: false
      - name: Prepare the container
        run: |
          chmod 1777 /tmp
          rustup component add rustfmt clippy
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: bash .ci/run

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
