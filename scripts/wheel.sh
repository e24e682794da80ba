#!/usr/bin/env bash
# Builds a wheel for distribution, which has the licenses of its crates. It needs maturin on PATH.
#   wheel.sh DIR [MATURIN_FLAG...]
set -euo pipefail
mkdir -p "${1:?usage: wheel.sh DIR [MATURIN_FLAG...]}"
out=$(cd "$1" && pwd)
shift
cd "$(dirname "$0")/.."
trap 'rm -f NOTICE-third-party' EXIT
scripts/notices.py >NOTICE-third-party
maturin build --out "$out" "$@"
