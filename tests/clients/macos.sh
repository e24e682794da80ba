#!/usr/bin/env bash
# Links an unoptimized macOS wheel on Linux, with Zig. `frameworks/` lists the symbols that it takes from Apple's SDK.
#   macos.sh CACHE DIR
set -euo pipefail
cd "$(dirname "$0")/../.."
target=aarch64-apple-darwin
if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
  if command -v micromamba >/dev/null; then
    version=1.96.0
    rust="$1/rust-$version"
    [ -d "$rust/lib/rustlib/$target" ] || micromamba create -q -y -p "$rust" -c conda-forge --no-deps \
      "rust=$version" "rust-std-$(rustc --print host-tuple)=$version" "rust-std-$target=$version"
    PATH="$rust/bin:$PATH"
  else
    rustup target add $target
  fi
fi
export CARGO_TARGET_DIR="$1/target-macos" MACOSX_DEPLOYMENT_TARGET=12.0
export CARGO_TARGET_AARCH64_APPLE_DARWIN_RUSTFLAGS="-L framework=$PWD/tests/clients/frameworks"
scripts/wheel.sh "$2" --zig --target $target --profile dev
