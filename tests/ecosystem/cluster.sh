#!/usr/bin/env bash
# The part of run.sh that starts one `raftsman dev` cluster and runs the checks of installed tools against it.
#   cluster.sh DIR_WITH_BINARIES POD_NETWORK TOOL...
set -euo pipefail
binaries=$1 pod_network=$2 tools=("${@:3}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

SECONDS_PER_TOOL=900

fail() {
  echo "cluster.sh: $*" >&2
  exit 1
}

work=$(mktemp -d)
export DATA=$work/data KUBECONFIG=$work/data/admin.kubeconfig KUBECACHEDIR=$work/kube-cache PROTO=$PWD/proto
export PATH=$RAFTSMAN_PEERS:$PATH
"$binaries/raftsman" dev --data-dir "$DATA" --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 --image-root '*=/' \
  --pod-network="$pod_network" --eviction-hard 'memory.available<10Mi' >"$work/ready" 2>"$work/dev.log" &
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
  PREFIX=$(tests/ecosystem/install.sh "$1") || exit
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
