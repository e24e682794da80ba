#!/usr/bin/env bash
# What building and the examples need beside Rust: installed where we may (Debian, root), told exactly otherwise.
#   needs.sh build   a C++ compiler and libclang, for RocksDB; libseccomp, for containers; jemalloc, the allocator
#   needs.sh demo    perl with a big-number library that computes pi(2000), for deploy/examples/pi.yaml
#   needs.sh demo-cluster  jq and curl; where a Docker engine runs, also Compose and debootstrap
#   needs.sh go      any Go, for scripts/grpcurl.sh
#   needs.sh failover  ip, nft and curl, for scripts/bench_failover.sh
#   needs.sh test    python with venv, for the suite of the Python client; docker, for that of the containers; ip, to cut
#                    networks; a registry with skopeo and busybox, for that of the images; strace, for the store's benchmark;
#                    jq and curl, for the guides; musl-gcc, for its resolver; the system's Python, for Pods;
#                    MPICH, for its guide; and what demo needs
#   needs.sh browser Chromium, and python with venv to get Node, for the console; part of test
#   needs.sh python  python with venv, for scripts/run_tests.py
#   needs.sh clients  rsync, and the system's Python with venv, for tests/clients
#   needs.sh verify  shellcheck, and python with venv for the other linters
#   needs.sh ecosystem  python with venv, a JDK with Maven, and Node with npm, for tests/ecosystem
#   needs.sh images  what `make images` needs where no docker registry is reached
set -euo pipefail

packages=()
want() { packages+=("$1"); }

has_library() { [ -f "$(cc -print-file-name="$1" 2>/dev/null)" ]; }

build() {
  if ! command -v apt-get >/dev/null && command -v dnf >/dev/null; then build_with_dnf; return; fi
  command -v clang++ >/dev/null || want clang
  [ -n "$(find /usr/lib /usr/lib64 -maxdepth 3 -name 'libclang[-.]*so*' ! -name 'libclang-cpp*' 2>/dev/null)" ] || want libclang-dev
  [ -f /usr/include/seccomp.h ] || want libseccomp-dev
  has_library libstdc++.a || want g++
  # Elsewhere the crate compiles its own.
  ! command -v apt-get >/dev/null || has_library libjemalloc_pic.a || want libjemalloc-dev
  # Optional: rocksdb_prebuilt.sh needs it.
  if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null && command -v micromamba >/dev/null; then
    has_library libsnappy.a || want libsnappy-dev
  fi
}

# Fedora and RHEL. Without the static libraries the build still works, and says what the executable then needs.
build_with_dnf() {
  local missing=()
  command -v clang++ >/dev/null || missing+=(clang)
  ls /usr/lib64/libclang*.so* >/dev/null 2>&1 || missing+=(clang-devel)
  [ -f /usr/include/seccomp.h ] || missing+=(libseccomp-devel)
  [ ${#missing[@]} -gt 0 ] || return 0
  echo "needed: ${missing[*]}; install with: sudo dnf install ${missing[*]} glibc-static libstdc++-static" >&2
  exit 1
}

demo() {
  # The Math::BigInt that comes with perl 5.36 dies in bpi(2000); the GMP library brings a newer one, and is fast.
  command -v perl >/dev/null || want perl
  perl -MMath::BigInt::GMP -Mbignum=bpi -e 1 2>/dev/null || want libmath-bigint-gmp-perl
}

demo_cluster() {
  command -v jq >/dev/null || want jq
  command -v curl >/dev/null || want curl
  [ "${DOCKER:-1}" != 0 ] || return 0
  timeout 20 docker ps >/dev/null 2>&1 || return 0
  if ! { command -v docker-compose || docker compose version; } >/dev/null 2>&1; then
    # Ubuntu's docker-compose is version 1, which cannot give the agents the host's cgroup namespace.
    if grep -qsx ID=ubuntu /etc/os-release; then want docker-compose-v2; else want docker-compose; fi
  fi
  # Optional: images.sh needs it where no registry is reachable.
  if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    command -v debootstrap >/dev/null || want debootstrap
  fi
}

containers() {
  { command -v dockerd || docker info; } >/dev/null 2>&1 || want docker.io
  command -v docker-compose >/dev/null || want docker-compose
  command -v debootstrap >/dev/null || want debootstrap
  [ -x /sbin/mkfs.ext4 ] || want e2fsprogs
}

registry() {
  command -v docker-registry >/dev/null || want docker-registry
  command -v skopeo >/dev/null || want skopeo
  [ -x /bin/busybox ] || want busybox-static
}

venv() {
  python3 -c 'import venv, ensurepip' 2>/dev/null || want python3-venv
}

browser() {
  [ -n "${CHROMIUM:-}" ] || command -v chromium >/dev/null || command -v chromium-browser >/dev/null || want chromium
}

case "${1:-}" in
  browser) browser; venv ;;
  build) build ;;
  demo) build; demo ;;
  demo-cluster) demo_cluster ;;
  go) command -v go >/dev/null || packages+=(golang-go ca-certificates) ;;
  failover) command -v ip >/dev/null || want iproute2; command -v nft >/dev/null || want nftables; command -v curl >/dev/null || want curl ;;
  test) build; demo; browser; containers; [ -d /usr/lib/postgresql ] || want postgresql; registry; command -v ip >/dev/null || want iproute2; command -v nft >/dev/null || want nftables; command -v iptables >/dev/null || want iptables; command -v strace >/dev/null || want strace; command -v openssl >/dev/null || want openssl; command -v jq >/dev/null || want jq; command -v musl-gcc >/dev/null || want musl-tools; has_library libmpich.so || want libmpich-dev; command -v curl >/dev/null || want curl; [ -x /usr/bin/python3 ] || want python3; venv ;;
  ecosystem) venv; command -v ip >/dev/null || want iproute2; command -v nft >/dev/null || want nftables; command -v curl >/dev/null || want curl; command -v javac >/dev/null || want default-jdk-headless; command -v mvn >/dev/null || want maven; command -v npm >/dev/null || want npm ;;
  clients) command -v rsync >/dev/null || want rsync; /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || want python3-venv ;;
  python) venv ;;
  verify) command -v shellcheck >/dev/null || want shellcheck; venv ;;
  images) build; containers ;;
  *) echo "usage: needs.sh build|demo|demo-cluster|go|failover|test|browser|python|clients|verify|ecosystem|images" >&2; exit 2 ;;
esac

[ ${#packages[@]} -gt 0 ] || exit 0
if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  echo "installing ${packages[*]}" >&2
  { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${packages[@]}"; } >&2
else
  echo "needed: ${packages[*]}; install with: sudo apt-get install ${packages[*]}" >&2
  exit 1
fi
