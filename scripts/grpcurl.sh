#!/usr/bin/env bash
# Prints the path of a grpcurl: the one on the PATH or from `make peers`, or else one that it installs into $RAFTSMAN_CACHE.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

prefix="$RAFTSMAN_CACHE/grpcurl"
PATH="$PATH:$RAFTSMAN_PEERS:$prefix/bin" command -v grpcurl && exit 0
echo "installing grpcurl into $prefix" >&2
if ! { command -v micromamba >/dev/null && micromamba create -q -y -p "$prefix" --override-channels -c conda-forge grpcurl >&2; }; then
  # Debian 12 has no grpcurl, and its Go 1.19 is too old for the version in tests/peers.
  scripts/needs.sh go
  CGO_ENABLED=0 GOBIN="$prefix/bin" go install github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.8.9
fi
echo "$prefix/bin/grpcurl"
