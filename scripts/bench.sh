#!/usr/bin/env bash
# Measures Jobs on simulated nodes: one Indexed Job of $PODS Pods, then $JOBS Jobs of one Pod each. scripts/bench_kubernetes.py does
# the same on Kubernetes; only the ratio of both, on one machine, means anything.
#   [SERVERS=3] bench.sh RAFTSMAN     Several servers run in a network namespace, which needs root.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh
raftsman="${1:?the raftsman binary}"
pods="${PODS:-10000}" parallelism="${PARALLELISM:-2000}" jobs="${JOBS:-2000}" servers="${SERVERS:-1}"
[ "$servers" = 1 ] || [ "${2:-}" = --in-namespace ] || exec scripts/netns.sh scripts/bench.sh "$raftsman" --in-namespace

work=$(mktemp -d) pids=()
trap 'kill -TERM "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT

start() { # COMMAND [FLAG...]
  local path=$work/${#pids[@]}
  "$raftsman" "$@" --data-dir "$path" >"$path.ready" 2>"$path.log" &
  pids+=($!)
}

wait_until_ready() {
  for index in "${!pids[@]}"; do
    until grep -qs '^ready' "$work/$index.ready"; do
      kill -0 "${pids[index]}" 2>/dev/null || { tail -n 5 "$work/$index.log" >&2; exit 1; }
      sleep 0.2
    done
  done
}

nodes=(--runtime simulated --nodes 20 --max-pods 1000)
if [ "$servers" = 1 ]; then
  start dev --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 "${nodes[@]}"
  export RAFTSMAN_KUBECONFIG=$work/0/admin.kubeconfig
else
  hosts=() peers=()
  for n in $(seq "$servers"); do
    hosts+=(--server "s$n=127.0.0.$n")
    peers+=(--initial-cluster "s$n=https://127.0.0.$n:2380")
  done
  "$raftsman" pki create --out "$work/pki" "${hosts[@]}" >/dev/null
  token=$("$raftsman" token create --user system:simulated-nodes --group system:simulated-nodes --pki-dir "$work/pki/s1")
  sed "/client-key/d; s/client-certificate.*/token: $token/" "$work/pki/admin.kubeconfig" >"$work/nodes.kubeconfig"
  for n in $(seq "$servers"); do
    [ "$n" = 1 ] || cp "$work/pki/s1/tokens.json" "$work/pki/s$n"
    start server --name "s$n" --pki-dir "$work/pki/s$n" "${peers[@]}" --allow-simulated-nodes \
      --listen-peer "127.0.0.$n:2380" --listen-client "127.0.0.$n:2379" --listen-api "127.0.0.$n:6443"
  done
  wait_until_ready
  start agent --node-name bench --kubeconfig "$work/nodes.kubeconfig" "${nodes[@]}"
  export RAFTSMAN_KUBECONFIG=$work/pki/admin.kubeconfig
fi
wait_until_ready
"$raftsman" bench jobs --indexed --pods "$pods" --parallelism "$parallelism" --keep
"$raftsman" bench jobs --jobs "$jobs" --pods "$jobs" --lag --keep
for pid in "${pids[@]}"; do
  echo "resident memory after it: $(awk '/^VmRSS/ {print int($2 / 1024)}' "/proc/$pid/status") MB"
done
