#!/usr/bin/env bash
# Runs unmodified Kubernetes tools against a `raftsman dev` cluster on loopback, and checks their results.
#   run.sh DIR_WITH_BINARIES [TOOL...]
# A tool is a directory here with a check.sh or a check.py. That runs in an empty directory, with these variables:
#   NAMESPACE               an empty namespace
#   KUBECONFIG              the admin's kubeconfig; if the tool has an rbac.yaml, that of its ServiceAccount, named like the namespace
#   API, DATA               the API server's HOST:PORT, and the cluster's data directory
#   SOURCE, PREFIX          the tool's directory here, and where install.sh has put the tool; PREFIX/bin is on PATH
#   PROTO                   the protobuf definitions
# Every image is this host's root directory, so nothing is pulled and Pods find the tools under the same paths.
set -euo pipefail
binaries=$(realpath "${1:?usage: run.sh DIR_WITH_BINARIES [TOOL...]}")
shift
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

ALL=(python in_cluster grpc_python grpc_node helm fabric8 ansible dagster airflow spark)
SECONDS_PER_TOOL=900
tools=("${@:-${ALL[@]}}")

fail() {
  echo "run.sh: $*" >&2
  exit 1
}

installed_as() {
  if [ "$1" = in_cluster ]; then echo python; else echo "$1"; fi
}

for tool in "${tools[@]}"; do
  [[ " ${ALL[*]} " == *" $tool "* ]] || fail "unknown tool $tool; choose from: ${ALL[*]}"
done
[ -x "$binaries/raftsman" ] || fail "$binaries/raftsman is missing; run make test-ecosystem"
python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || fail "Python 3.11 or newer is needed"
scripts/needs.sh ecosystem
scripts/peers.sh kubectl
for tool in "${tools[@]}"; do
  tests/ecosystem/install.sh "$(installed_as "$tool")"
done

work=$(mktemp -d)
export DATA=$work/data KUBECONFIG=$work/data/admin.kubeconfig KUBECACHEDIR=$work/kube-cache PROTO=$PWD/proto
export PATH=$RAFTSMAN_PEERS:$PATH
"$binaries/raftsman" dev --data-dir "$DATA" --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 --image-root '*=/' \
  --eviction-hard 'memory.available<10Mi' >"$work/ready" 2>"$work/dev.log" &
dev=$!
finish() {
  local code=$?
  kill "$dev" 2>/dev/null || true
  wait "$dev" || true
  if [ "$code" = 0 ]; then rm -rf "$work"; else echo "the logs are in $work" >&2; fi
}
trap finish EXIT

waited=0
until grep -q '^ready ' "$work/ready"; do
  kill -0 "$dev" 2>/dev/null || fail "raftsman dev has exited: $(tail -n 5 "$work/dev.log")"
  [ $((++waited)) -lt 600 ] || fail "raftsman dev is not ready after 2 minutes"
  sleep 0.2
done
API=$(sed -n 's|.* api=https://\([^ ]*\).*|\1|p' "$work/ready")
export API

check() (
  export NAMESPACE=${1//_/-} SOURCE=$PWD/tests/ecosystem/$1
  PREFIX=$RAFTSMAN_CACHE/ecosystem/$(installed_as "$1")
  export PREFIX PATH=$PREFIX/bin:$PATH
  local command=(python "$SOURCE/check.py")
  [ ! -f "$SOURCE/check.sh" ] || command=("$SOURCE/check.sh")
  kubectl create namespace "$NAMESPACE" && mkdir "$work/$1" && cd "$work/$1" || exit
  if [ -f "$SOURCE/rbac.yaml" ]; then
    "$SOURCE/../account.sh" "$SOURCE/rbac.yaml" "$NAMESPACE" "$PWD/kubeconfig" || exit
    KUBECONFIG=$PWD/kubeconfig
  fi
  HOME=$PWD timeout --kill-after=10 "$SECONDS_PER_TOOL" "${command[@]}"
)

failed=()
for tool in "${tools[@]}"; do
  started=$SECONDS
  if check "$tool" >"$work/$tool.log" 2>&1 </dev/null; then
    echo "ok      $tool ($((SECONDS - started)) s)"
  else
    echo "FAILED  $tool ($((SECONDS - started)) s)"
    tail -n 30 "$work/$tool.log"
    failed+=("$tool")
  fi
done
[ ${#failed[@]} = 0 ] || fail "failed: ${failed[*]}"
