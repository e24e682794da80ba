# The tests that take too long for each push: new seeds of the simulation, the long forms, other systems, releases and products, and
# the comparison with the last release's speed.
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
      # It prints how to repeat its seeds.
      - run: make sim MINUTES=140 TWICE=4

  long:
    strategy:
      fail-fast: false
      matrix:
        target:
          # Between them, these select every test of tests/sizes.txt.
          - 'test SIZE=long ONLY="chaos:: compatibility::bench::"'
          - 'test SIZE=long ONLY="scenarios/"'
          - 'test SIZE=long ONLY="store_kills:: kills::nothing_is_lost partitions:: short_tasks::"'
          - 'test SIZE=long ONLY="firewall:: pod_network:: sandbox:: dns:: certificates:: console::"'
          - 'test SIZE=long ONLY="files::servers:: full_cluster::"'
          - sim-planted
          - test-alerts
          - test-cgroup2
          - test-clients
          - test-compose
          - test-ecosystem
          - test-fresh DEBIAN=13 ACCOUNT=root
          - test-fresh DEBIAN=12 ACCOUNT=user
          - test-install
          - test-interactive
          - test-interruptions
          - test-keycloak
          - test-nfs
          - test-notebook
          - test-pod-security
          - test-rbac
          - test-s3
          - test-training
          - test-upgrade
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
      - if: matrix.target == 'test-s3' || matrix.target == 'test-training'
        uses: mamba-org/setup-micromamba@v2
      - if: matrix.target == 'test-interactive'
        run: scripts/apt_install.sh openssh-server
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
