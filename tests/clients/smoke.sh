#!/usr/bin/env bash
# What a wheel must do without a cluster, on Linux and on macOS. It needs uv on PATH.
#   smoke.sh WHEEL
set -euo pipefail
wheel="$(cd "$(dirname "${1:?usage: smoke.sh WHEEL}")" && pwd)/$(basename "$1")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
unset PYTHONPATH RAFTSMAN_EXECUTABLE RAFTSMAN_KUBECONFIG
export KUBECONFIG="$work/none" PIP_DISABLE_PIP_VERSION_CHECK=1

expect() { # CODE TEXT COMMAND...
  local code=0 output
  output=$("${@:3}" 2>&1 </dev/null) || code=$?
  [[ $code = "$1" && $output = *"$2"* ]] || { echo "${*:3}: expected $1 and '$2', got $code: $output" >&2; exit 1; }
}

for file in licenses/LICENSE licenses/NOTICE-third-party raftsman/py.typed; do
  expect 0 "$file" python3 -m zipfile --list "$wheel"
done

python3 -m venv venv
venv/bin/pip install --quiet "$wheel"
venv/bin/pip install --quiet --target packages "$wheel"
find='import raftsman, subprocess; path = raftsman.find_executable(); print(path); subprocess.check_call([path, "--version"])'
expect 0 /venv/bin/raftsman venv/bin/python -c "$find"
expect 0 /packages/bin/raftsman env PYTHONPATH=packages venv/bin/python -c "$find"
expect 0 /uv-cache/ uv run --cache-dir uv-cache --no-project --python python3 --with "$wheel" python -c "$find"

# Generated gRPC stubs are in a directory with the package's name, before or after it on the path.
mkdir -p stubs/raftsman/v1
echo 'print("stub imported")' >stubs/raftsman/v1/job_pb2.py
for path in stubs packages:stubs; do
  expect 0 'stub imported' env "PYTHONPATH=$path" venv/bin/python -c 'from raftsman.v1 import job_pb2; from raftsman import Executor'
done

client=(env "PATH=$work/venv/bin" raftsman)
mkdir project
touch project/train.py
expect 0 'kind: Job' "${client[@]}" job run --dry-run -o yaml --python 3.13 --upload project --each SEED=1..5 -- python -V
expect 0 '(Linux package)' "${client[@]}" --help
for noun in status node member certificate key pki login ui; do
  expect 0 Usage: "${client[@]}" "$noun" --help
done
for line in dev 'server --init' 'agent --help' '-o json doctor' 'image list' 'node reset-network' 'key publish x' \
  'status --store-endpoints http://127.0.0.1:1' 'member remove a --data-dir none'; do
  read -ra words <<<"$line"
  expect 1 'needs the Linux package' "${client[@]}" "${words[@]}"
done

# The client finds the full executable behind another client, and behind a shim such as pyenv's.
mkdir shim full
printf '#!/bin/sh\nexec "%s" "$@"\n' "$work/venv/bin/raftsman" >shim/raftsman
printf '#!/bin/sh\nprintf "<%%s>" "$@"; exit 7\n' >full/raftsman
chmod +x shim/raftsman full/raftsman
clients="$work/shim:$work/venv/bin:$work/packages/bin"
expect 7 '<dev><--data-dir><a b>' env "PATH=$clients:$work/full" raftsman dev --data-dir 'a b'
expect 1 'needs the Linux package' env "PATH=$clients:full" raftsman dev
echo "$(basename "$wheel") works"
