#!/usr/bin/env bash
# Installs the wheel into a new environment, and uses it from a Jupyter kernel on a `dev` cluster. It downloads some gigabytes.
# With WHEEL set, it tests that file and builds no wheel. WHEEL=source tests python/raftsman, with RAFTSMAN as its client.
#   run.sh RAFTSMAN [PYTEST_FLAG...]
# To change a version, edit requirements.in and run in this directory:
#   uv pip compile --python-version 3.11 --no-header --no-annotate requirements.in -o requirements.txt
set -euo pipefail
server=$(realpath -e "${1:?usage: run.sh RAFTSMAN [PYTEST_FLAG...]}")
shift
wheel=${WHEEL:-}
[[ $wheel = '' || $wheel = source ]] || wheel=$(realpath -e "$wheel")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
cache="$RAFTSMAN_CACHE/notebook"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset PYTHONPATH RAFTSMAN_EXECUTABLE RAFTSMAN_KUBECONFIG
export PIP_DISABLE_PIP_VERSION_CHECK=1
[ -z "${PIP_INDEX_URL:-}" ] || export UV_DEFAULT_INDEX="${UV_DEFAULT_INDEX:-$PIP_INDEX_URL}"

# The host's root filesystem stands in for uv's image, so the tasks use this uv too.
[ -x "$cache/tools/bin/pip" ] || /usr/bin/python3 -m venv "$cache/tools"
"$cache/tools/bin/pip" install --quiet uv==0.14.0
install=("$cache/tools/bin/uv" pip install --quiet --cache-dir "$cache/uv" --python "$work/venv/bin/python")

if [ -z "$wheel" ]; then
  "$cache/tools/bin/pip" install --quiet --no-compile maturin==1.17.2 ziglang==0.17.1
  PATH="$cache/tools/bin:$PATH" CARGO_TARGET_DIR="$cache/target" scripts/wheel.sh "$work/wheel"
  wheel=$(echo "$work"/wheel/*.whl)
fi

# Pods run the system's Python, and the executor needs the same version on both sides.
/usr/bin/python3 -m venv --without-pip "$work/venv"
"${install[@]}" --requirements tests/notebook/requirements.txt
if [ "$wheel" = source ]; then
  cp -r python/raftsman "$work"/venv/lib/python3*/site-packages
  export RAFTSMAN_EXECUTABLE="$server"
else
  "${install[@]}" "$wheel"
fi

NOTEBOOK_SERVER="$server" NOTEBOOK_TASK_PATH="$cache/tools/bin:/usr/bin:/bin" HF_HOME="$cache/models" \
  "$work/venv/bin/python" -B -m pytest -p no:cacheprovider --basetemp "$work/tests" --verbose --durations=0 tests/notebook "$@"
