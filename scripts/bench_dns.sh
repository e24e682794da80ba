#!/usr/bin/env bash
# Measures how long a Pod on the Pod network waits for a Service's address, one query at a time. Needs root.
#   [QUERIES=10000] bench_dns.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_dns.sh RAFTSMAN}")
cd "$(dirname "$0")/.."
[ "${2:-}" = --in-namespace ] || exec scripts/netns.sh scripts/bench_dns.sh "$raftsman" --in-namespace
# shellcheck source=scripts/env.sh
. scripts/env.sh
# shellcheck source=scripts/daemons.sh
. scripts/daemons.sh

start_dev "$raftsman" --pod-network --image-root '*=/' --eviction-hard 'memory.available<10Mi'
export KUBECACHEDIR=$work/kube-cache PATH=$RAFTSMAN_PEERS:$PATH

kubectl create service clusterip db --tcp 5432 >/dev/null
kubectl run bench --image host --restart Never --command -- \
  /usr/bin/python3 "$PWD/tests/tests/suites/dns/probe.py" latency db.default.svc.cluster.local "${QUERIES:-10000}" >/dev/null
kubectl wait pod/bench --for 'jsonpath={.status.phase}=Succeeded' --timeout 120s >/dev/null
kubectl logs bench
for process in /proc/[0-9]*; do
  if [ "$(tr '\0' ' ' 2>/dev/null <"$process/cmdline")" = "raftsman-dns $work/dev/agent " ]; then
    awk '/^Anonymous:/ { print "raftsman-dns: " $2 " KiB of anonymous memory" }' "$process/smaps_rollup"
  fi
done 2>/dev/null
