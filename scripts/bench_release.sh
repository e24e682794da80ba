#!/usr/bin/env bash
# Compares this build's CPU time per task and memory with a release's. Real containers need root.
#   bench_release.sh RAFTSMAN COMMIT|EXECUTABLE [OPTION...]    --help lists the options
set -euo pipefail
exec python3 -B "$(dirname "$0")/bench_release.py" "$@"
