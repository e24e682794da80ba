#!/usr/bin/env bash
# Runs bench.sh and bench_kubernetes.py in three pairs, and prints the median ratio of their Pod rates. Needs micromamba and Go.
#   bench_kubernetes.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_kubernetes.sh RAFTSMAN}")
cd "$(dirname "$0")/.."
. scripts/env.sh
export PODS="${PODS:-10000}" PARALLELISM="${PARALLELISM:-2000}" JOBS="${JOBS:-500}"

version=1.34.3
prefix="$RAFTSMAN_CACHE/kubernetes-$version"
if [ ! -x "$prefix/bin/kube-scheduler" ]; then
  command -v micromamba >/dev/null || { echo "bench_kubernetes.sh: install micromamba first" >&2; exit 1; }
  micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "kubernetes-server=$version" >&2
fi
[ -x "$prefix/bin/kwok" ] || CGO_ENABLED=0 GOBIN="$prefix/bin" go install sigs.k8s.io/kwok/cmd/kwok@v0.8.0
scripts/peers.sh etcd
ln -sf "$RAFTSMAN_PEERS/etcd" "$prefix/bin/etcd"

# Shows a command's report, and prints the rate of its first workload.
pod_rate() {
  local report
  report=$("$@") || exit
  echo "$report" >&2
  sed -nE '1s/.* ([0-9]+) Pods\/s.*/\1/p' <<<"$report"
}

ratios=()
for _ in 1 2 3; do
  ours=$(pod_rate scripts/bench.sh "$raftsman")
  theirs=$(pod_rate scripts/bench_kubernetes.py "$prefix/bin" "$PODS" "$PARALLELISM" "$JOBS")
  ratios+=("$((ours / theirs))")
done
echo "=> $(printf '%s\n' "${ratios[@]}" | sort -n | sed -n 2p) times the Pod rate of Kubernetes $version (${ratios[*]})"
