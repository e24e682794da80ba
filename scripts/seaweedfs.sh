#!/usr/bin/env bash
# Prints the path of SeaweedFS's `weed`: the one on PATH, or else conda-forge's build, which it installs into the cache.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

version=4.18
prefix="$RAFTSMAN_CACHE/seaweedfs-$version"
command -v weed && exit 0
if [ ! -x "$prefix/bin/weed" ]; then
  command -v micromamba >/dev/null || { echo "seaweedfs.sh: install SeaweedFS or micromamba first" >&2; exit 1; }
  micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "seaweedfs=$version" >&2
fi
echo "$prefix/bin/weed"
