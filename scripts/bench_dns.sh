#!/usr/bin/env bash
# Measures how long a Pod on the Pod network waits for a Service's address, one query at a time. Needs root.
#   [QUERIES=10000] bench_dns.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_dns.sh RAFTSMAN}")
cd "$(dirname "$0")/.."
[ "${2:-}" = --in-namespace ] || exec scripts/netns.sh scripts/bench_dns.sh "$raftsman" --in-namespace
# shellcheck source=scripts/env.sh
. scripts/env.sh

work=$(mktemp -d)
export KUBECONFIG=$work/admin.kubeconfig KUBECACHEDIR=$work/kube-cache PATH=$RAFTSMAN_PEERS:$PATH
"$raftsman" dev --data-dir "$work" --pod-network --image-root '*=/' --eviction-hard 'memory.available<10Mi' >"$work/ready" 2>"$work/log" &
dev=$!
trap 'kill "$dev"; wait "$dev"; rm -rf "$work"' EXIT
until grep -q '^ready ' "$work/ready"; do
  kill -0 "$dev" 2>/dev/null || { cat "$work/log" >&2; exit 1; }
  sleep 0.2
done

kubectl create service clusterip db --tcp 5432 >/dev/null
kubectl run bench --image host --restart Never --command -- \
  /usr/bin/python3 "$PWD/tests/tests/suites/dns/probe.py" latency db.default.svc.cluster.local "${QUERIES:-10000}" >/dev/null
kubectl wait pod/bench --for 'jsonpath={.status.phase}=Succeeded' --timeout 120s >/dev/null
kubectl logs bench
for process in /proc/[0-9]*; do
  if [ "$(tr '\0' ' ' 2>/dev/null <"$process/cmdline")" = "raftsman-dns $work/agent " ]; then
    awk '/^Anonymous:/ { print "raftsman-dns: " $2 " KiB of anonymous memory" }' "$process/smaps_rollup"
  fi
done 2>/dev/null
