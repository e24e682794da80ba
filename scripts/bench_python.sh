#!/usr/bin/env bash
# Runs bench_python.py in a network namespace that has only loopback, because its peers listen without authentication. Needs root.
#   bench_python.sh RAFTSMAN [OPTION...]    --help lists the options
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_python.sh RAFTSMAN [OPTION...]}")
shift
cd "$(dirname "$0")/.."
. scripts/env.sh

venv="$RAFTSMAN_CACHE/bench-python"
pins=(cloudpickle==3.1.3 distributed==2026.11.0 hyperqueue==0.27.0 ray==2.61.0 uv==0.14.0)
wheel=scikit-learn==1.9.1
if [ "$(cat "$venv/pins" 2>/dev/null)" != "${pins[*]} $wheel" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check "${pins[@]}"
  "$venv/bin/pip" download --quiet --disable-pip-version-check --only-binary=:all: --dest "$venv/wheels" "$wheel"
  echo "${pins[*]} $wheel" >"$venv/pins"
fi

exec unshare --net sh -ec 'ip link set lo up; exec "$@"' sh "$venv/bin/python" scripts/bench_python.py "$raftsman" "$@"
