#!/usr/bin/env bash
# Installs Raftsman in each documented way, outside the checkout, and runs a Job.
#   run.sh DIST [tarball] [deb] [cargo]     DIST is what `make dist` wrote; without names, all three
# Needs root on Debian for x86-64. `cargo` installs the last commit and compiles everything; RAFTSMAN_INSTALL_TARGET names a target
# directory to keep.
set -euo pipefail
dist=$(realpath "${1:?the directory with the packages}")
shift
cd "$(dirname "$0")/../.."
top=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

# The commands of a section of the installation page.
documented() { # HEADING
  sed -n "/^#* $1\$/,/^##/s/^\\$ //p" docs/operations/install.md | grep .
}

runs_a_job() { # EXECUTABLE
  scripts/needs.sh demo
  scripts/demo.sh "$1" | grep '^3\.14159265358979'
}

tarball() {
  mkdir "$work/alone"
  tar -xzf "$dist/raftsman-$version-$(uname -m)-linux.tar.gz" -C "$work/alone" --strip-components=2 --wildcards '*/bin/raftsman'
  runs_a_job "$work/alone/raftsman"
}

deb() {
  mkdir "$work/guest"
  cp "$dist/raftsman_$version"-*.deb tests/install/guest.sh tests/vm/checks.sh "$work/guest"
  documented 'Run the services on one machine' >"$work/guest/documented.sh"
  tests/vm/boot.sh "$work/guest"
}

from_git() {
  local command
  command=$(documented 'With Cargo' | grep '^cargo install')
  # None of the variables that make sets.
  (cd "$work" && env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u JEMALLOC_OVERRIDE CARGO_INSTALL_ROOT="$work/cargo" \
    CARGO_TARGET_DIR="${RAFTSMAN_INSTALL_TARGET:-$work/target}" bash -c "${command/URL/file://$(printf %q "$top")}")
  runs_a_job "$work/cargo/bin/raftsman"
}

(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
[ $# -gt 0 ] || set -- tarball deb cargo
for way; do
  case $way in
    tarball) tarball ;;
    deb) deb ;;
    cargo) from_git ;;
    *) echo "run.sh: $way is none of tarball, deb and cargo" >&2; exit 2 ;;
  esac
  echo "$way: passed"
done
