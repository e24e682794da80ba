#!/usr/bin/env bash
# Checks that the client compiles without the daemons and their native libraries.
set -euo pipefail
cd "$(dirname "$0")/../.."

reject() { # TARGET CRATES
  local crates
  crates=$(cargo tree --locked --package raftsman --no-default-features --target "$1" --edges normal,build --prefix none)
  if grep -E "^($2) " <<<"$crates" >&2; then
    echo "the client for $1 must not depend on these crates; put their use behind the feature full" >&2
    exit 1
  fi
}
heavy='agent|apiserver.*|server|store|librocksdb-sys|bindgen|clang-sys|cmake|libseccomp-sys|openssl-sys|tikv-jemalloc-sys'
reject x86_64-unknown-linux-gnu "$heavy"
reject aarch64-apple-darwin "$heavy|procfs"
# With --workspace, this reuses the dependencies that `make verify` has checked.
cargo clippy --locked --workspace --no-default-features --bin raftsman -- -D warnings
