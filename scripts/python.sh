#!/usr/bin/env bash
# Creates the virtual environment with the Python packages that the test suites use, unless it is up to date.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh
venv="$RAFTSMAN_CACHE/python"
pins=(kubernetes==37.0.2 uv==0.14.0 pytest==9.2.0 cloudpickle==3.1.3 dask==2026.11.0 grpcio==1.86.1 grpcio-tools==1.86.0 protobuf==7.37.1)
pins+=(numpy==2.4.6 pandas==3.1.2 scipy==1.17.1 joblib==1.6.0)
stamp="${pins[*]} with bytecode"
[ "$(cat "$venv/pin" 2>/dev/null)" = "$stamp" ] && exit 0
python3 -m venv --clear "$venv"
# pip also compiles the packages. Containers and `python -B` save no bytecode, so each would compile what it imports.
"$venv/bin/pip" install --quiet --disable-pip-version-check "${pins[@]}"
echo "$stamp" >"$venv/pin"
