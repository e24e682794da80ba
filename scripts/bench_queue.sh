#!/usr/bin/env bash
# Measures backlogs and reservations, each on a new cluster of 20 simulated nodes.
#   bench_queue.sh RAFTSMAN
#   DIVISOR=10 makes the deep backlogs that many times smaller.
set -euo pipefail
raftsman="${1:?usage: bench_queue.sh RAFTSMAN}"
divisor="${DIVISOR:-1}"
# shellcheck source=scripts/daemons.sh
. "$(dirname "$0")/daemons.sh"

# on_new_cluster SERVER_FLAG BENCHMARK [FLAG...]
on_new_cluster() (
  start_dev "$raftsman" --runtime simulated --nodes 20 "$1"
  "$raftsman" bench "${@:2}"
)

# Prints the report, and sets $rate.
drain() {
  local report
  report=$(on_new_cluster --reserve-after=1m queue --keep "$@")
  echo "$report"
  rate=$(awk '/^drained:/ {print $2}' <<<"$report")
}

# compare QUEUES JOBS: a deep backlog of mixed sizes against a shallow one of equal Jobs, which is short enough to repeat.
compare() {
  local rates=() median
  for _ in 1 2 3; do
    drain --queues "$1" --jobs 3000
    rates+=("$rate")
  done
  median=$(printf '%s\n' "${rates[@]}" | sort -n | sed -n 2p)
  drain --queues "$1" --jobs $(($2 / divisor)) --sizes 3000
  echo "=> $((100 * rate / median)) % of the median rate of 3,000 equal Jobs ($median Jobs/s)"
}

compare 1 100000
compare 0 30000
drain --queues 1000 --jobs $((50000 / divisor)) --sizes 3000

# The Pods run for seconds, so the wait before a reservation is scaled down too.
echo "without reservations:"
on_new_cluster --reserve-after=never reservations
echo "with reservations:"
on_new_cluster --reserve-after=2s reservations
echo "with reservations, and deadlines for backfill:"
on_new_cluster --reserve-after=2s reservations --deadlines
