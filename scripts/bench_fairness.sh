#!/usr/bin/env bash
# Runs `raftsman bench fairness` on a cluster with one real agent. Simulated nodes would be exempt from fairness.
set -euo pipefail
raftsman="${1:?the raftsman binary}"
# shellcheck source=scripts/daemons.sh
. "$(dirname "$0")/daemons.sh"

start_dev "$raftsman" --image-root '*=/'
"$raftsman" bench fairness "${@:2}"
