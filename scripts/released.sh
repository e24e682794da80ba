#!/usr/bin/env bash
# Builds a released commit into the cache, unless it is there already.
#   released.sh COMMIT              the debug binaries, into $RAFTSMAN_CACHE/released/COMMIT
#   released.sh --release COMMIT    the executable as `make dist` optimizes it, whose path it prints; ROCKSDB_LIB_DIR selects its RocksDB
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

profile=debug
if [ "${1:-}" = --release ]; then
  profile=release
  shift
fi
commit=${1:?usage: released.sh [--release] COMMIT}
out="$RAFTSMAN_CACHE/released/$commit"
[ "$profile" = debug ] && [ -d "$out" ] && exit 0
if ! hash=$(git rev-parse --quiet --verify "$commit^{commit}"); then
  echo "released.sh: commit $commit is not in this clone; run git fetch --unshallow" >&2
  exit 1
fi

build() { # CARGO_FLAG...
  mkdir -p "$RAFTSMAN_CACHE/released"
  scratch=$(mktemp -d "$out.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  mkdir "$scratch/source" "$scratch/bin"
  # -m gives the files today's time, so that cargo does not take another commit's output for up to date.
  git archive "$hash" | tar -xm -C "$scratch/source"
  # A target directory of its own, because the binaries have the same names as today's.
  export CARGO_TARGET_DIR="$RAFTSMAN_CACHE/released/target"
  (cd "$scratch/source" && CARGO_PROFILE_DEV_DEBUG=false cargo build --locked "$@" >&2)
  find "$CARGO_TARGET_DIR/$profile" -maxdepth 1 -type f -executable -name 'raftsman*' -exec cp {} "$scratch/bin" \;
  mv "$scratch/bin" "$out"
}

if [ "$profile" = debug ]; then
  build --workspace --bins
else
  # Named by the hash, because a branch moves, and by the RocksDB, because its builds differ in speed.
  out="$RAFTSMAN_CACHE/released/$hash-release-$(basename "$ROCKSDB_LIB_DIR")"
  # This equals the profile `dist`, which not every commit has.
  [ -d "$out" ] || CARGO_PROFILE_RELEASE_LTO=thin build --release --package raftsman
  echo "$out/raftsman"
fi
