#!/usr/bin/env bash
# Prints the path of a grpcurl: the one on the PATH, or else one that it installs into $RAFTSMAN_PEERS.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

PATH="$PATH:$RAFTSMAN_PEERS" command -v grpcurl && exit 0
scripts/peers.sh grpcurl >&2
echo "$RAFTSMAN_PEERS/grpcurl"
