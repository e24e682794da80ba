# The tests that take too long for each push: new seeds of the simulation, the upgrade from the last release and the
# comparison with its speed, and other systems.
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
      volumes: ["/mnt/tmp:/tmp", "/mnt/cache:/cache"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .github/prepare.sh
      # Each of 500 runs has its own 1,000 seeds, and a re-run repeats them.
      - name: Run new seeds
        run: make sim FROM=$((500000 + GITHUB_RUN_NUMBER % 500 * 1000)) MINUTES=60 TWICE=4 FLAGS=--count=1000
      - name: Run new queue seeds
        if: ${{ !cancelled() }}
        run: make sim FROM=$((1100000 + GITHUB_RUN_NUMBER % 500 * 1000)) MINUTES=30 FLAGS=--count=1000
      - name: Run new pipeline seeds
        if: ${{ !cancelled() }}
        run: make sim FROM=$((2500000 + GITHUB_RUN_NUMBER % 500 * 1000)) MINUTES=10 FLAGS=--count=1000
      - name: Run new seeds with half faults
        if: ${{ !cancelled() }}
        run: make sim FROM=$((3500000 + GITHUB_RUN_NUMBER % 500 * 1000)) MINUTES=15 FLAGS=--count=1000

  long:
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-upgrade
          - sim-planted
          - test-cgroup2
          - test-fresh DEBIAN=13 ACCOUNT=root
          - test-fresh DEBIAN=12 ACCOUNT=user
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    container:
      image: rust:1.95-bookworm
      # The tests run containers, and create network namespaces and cgroups.
      options: --privileged --cgroupns=host --init --shm-size=2g
      # A data directory cannot be on the container's overlayfs.
      volumes: ["/mnt/tmp:/tmp", "/mnt/cache:/cache"]
    steps:
      - uses: actions/checkout@v4
        with:
          # The last release is built from its commit.
          fetch-depth: 0
          persist-credentials: false
      - run: .github/prepare.sh
      - run: make ${{ matrix.target }}

  speed:
    runs-on: ubuntu-24.04
    # Nearly all of it goes to RocksDB and two release builds.
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      # The benchmark runs containers, counts their CPU time with perf_event_open, and keeps the data of idle nodes in /dev/shm.
      options: --privileged --cgroupns=host --init --shm-size=2g
      volumes: ["/mnt/tmp:/tmp", "/mnt/cache:/cache"]
    steps:
      - uses: actions/checkout@v4
        with:
          # The last release is built from its commit.
          fetch-depth: 0
          persist-credentials: false
      - run: .github/prepare.sh
      # docs/benchmarks.md explains the threshold. Five pairs make a false alarm rarer.
      - run: make bench-release FLAGS="--pairs=5 --fail-above=1.25 --summary=$GITHUB_STEP_SUMMARY"
