# A tag such as v0.2.0 runs CI, builds the packages and wheels for both architectures and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  wheels:
    strategy:
      matrix:
        include:
          # Zig links against glibc 2.17, whatever the runner has.
          - { name: linux-x86_64, runner: ubuntu-24.04, flags: --zig --compatibility manylinux2014 }
          - { name: linux-aarch64, runner: ubuntu-24.04-arm, flags: --zig --compatibility manylinux2014 }
          - { name: macos-x86_64, runner: macos-15-intel }
          - { name: macos-aarch64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      MACOSX_DEPLOYMENT_TARGET: "12.0"
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.10"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: pip install maturin==1.17.2 ziglang==0.17.1 uv==0.14.0
      - run: scripts/wheel.sh dist ${{ matrix.flags }}
      - run: tests/clients/smoke.sh dist/*.whl
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.name }}
          path: dist/*.whl
          if-no-files-found: error

  build:
    needs: wheels
    strategy:
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    container:
      # On Debian 12 the executable needs no more than glibc 2.34, which MAX_GLIBC enforces.
      image: rust:1.95-bookworm
      # The demo below runs containers.
      options: --privileged --cgroupns=host --init
      # A data directory cannot be on the container's overlayfs.
      volumes: ["/mnt/tmp:/tmp", "/mnt/cache:/cache"]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: .github/prepare.sh
      - run: make dist MAX_GLIBC=2.34
      - name: Test the store on the RocksDB that the packages link
        run: |
          export ROCKSDB_LIB_DIR="$RAFTSMAN_CACHE/rocksdb"
          . scripts/env.sh
          # The tests in peer:: need etcd.
          cargo test --locked --package store -- --skip peer::
      - name: Install the package and run a Job
        run: |
          apt-get install --yes ./dist/*.deb
          scripts/demo.sh /usr/bin/raftsman
      - uses: actions/download-artifact@v4
        with:
          name: wheel-linux-${{ matrix.arch }}
          path: dist/wheel
      - name: Run sweeps from the wheel
        run: make test-clients WHEEL="$(echo "$PWD"/dist/wheel/*.whl)"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist/raftsman*
          if-no-files-found: error

  publish:
    needs: [ci, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          sha256sum raftsman* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --prerelease="$PRERELEASE" --verify-tag --notes "See CHANGELOG.md." raftsman* SHA256SUMS
