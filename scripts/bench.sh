#!/usr/bin/env bash
# Measures Jobs on simulated nodes: one Indexed Job of $PODS Pods, then $JOBS Jobs of one Pod each. scripts/bench_kubernetes.py does
# the same on Kubernetes; only the ratio of both, on one machine, means anything.
#   [SERVERS=3] bench.sh RAFTSMAN     Several servers run in a network namespace, which needs root.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/daemons.sh
. scripts/daemons.sh
raftsman="${1:?the raftsman binary}"
pods="${PODS:-10000}" parallelism="${PARALLELISM:-2000}" jobs="${JOBS:-2000}" servers="${SERVERS:-1}"
[ "$servers" = 1 ] || [ "${2:-}" = --in-namespace ] || exec scripts/netns.sh scripts/bench.sh "$raftsman" --in-namespace

nodes=(--runtime simulated --nodes 20 --max-pods 1000)
if [ "$servers" = 1 ]; then
  daemons=(dev)
  start_dev "$raftsman" "${nodes[@]}"
else
  daemons=() hosts=() peers=()
  # shellcheck disable=SC2016 # The trap expands it.
  make_work 'stop_daemons TERM "${daemons[@]}"'
  for n in $(seq "$servers"); do
    hosts+=(--server "s$n=127.0.0.$n")
    peers+=(--initial-cluster "s$n=https://127.0.0.$n:2380")
  done
  "$raftsman" pki create --out "$work/pki" "${hosts[@]}" >/dev/null
  token=$("$raftsman" token create --user system:simulated-nodes --group system:simulated-nodes --pki-dir "$work/pki/s1")
  sed "/client-key/d; s/client-certificate.*/token: $token/" "$work/pki/admin.kubeconfig" >"$work/nodes.kubeconfig"
  for n in $(seq "$servers"); do
    [ "$n" = 1 ] || cp "$work/pki/s1/tokens.json" "$work/pki/s$n"
    daemons+=("s$n")
    launch_daemon "s$n" "$raftsman" server --name "s$n" --pki-dir "$work/pki/s$n" "${peers[@]}" --allow-simulated-nodes \
      --listen-peer "127.0.0.$n:2380" --listen-client "127.0.0.$n:2379" --listen-api "127.0.0.$n:6443"
  done
  wait_until_ready "${daemons[@]}"
  daemons+=(agent)
  start_daemon agent "$raftsman" agent --node-name bench --kubeconfig "$work/nodes.kubeconfig" "${nodes[@]}"
  export RAFTSMAN_KUBECONFIG=$work/pki/admin.kubeconfig
fi
"$raftsman" bench jobs --indexed --pods "$pods" --parallelism "$parallelism" --keep
"$raftsman" bench jobs --jobs "$jobs" --pods "$jobs" --lag --keep
for name in "${daemons[@]}"; do
  echo "resident memory after it: $(awk '/^VmRSS/ {print int($2 / 1024)}' "/proc/$(<"$work/$name.pid")/status") MB"
done
