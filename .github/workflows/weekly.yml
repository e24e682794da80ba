# The tests that take too long for each push: new seeds of the simulation, and the upgrade from the last release.
name: Weekly

on:
  schedule:
    - cron: "43 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      # The simulation creates namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let Git read the checkout, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Each of 500 runs has its own 1,000 seeds, and a re-run repeats them. Queue seeds start at 1000000.
      - name: Run new seeds
        run: make sim FROM=$((500000 + GITHUB_RUN_NUMBER % 500 * 1000)) MINUTES=60 TWICE=4 FLAGS=--count=1000
      - name: Run new pipeline seeds
        run: make sim FROM=$((2500000 + GITHUB_RUN_NUMBER % 500 * 1000)) MINUTES=10 FLAGS=--count=1000

  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.95-bookworm
      # The tests run containers, and create network namespaces and cgroups.
      options: --privileged --cgroupns=host --init
      # A data directory cannot be on the container's overlayfs.
      volumes: ["/mnt/tmp:/tmp"]
    steps:
      - uses: actions/checkout@v4
        with:
          # The last release is built from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/peers/go.mod
          cache: false
      - name: Prepare the container
        run: |
          chmod 1777 /tmp
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make test-upgrade
