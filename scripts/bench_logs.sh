#!/usr/bin/env bash
# Measures what the second copy of archived logs costs the task rate of three servers, and the memory of an agent whose task
# prints a very large log. Servers make no copies at cluster version 5, which is the baseline. Needs root.
#   [TASKS=1000] [ROUNDS=3] [MB=1000] bench_logs.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_logs.sh RAFTSMAN}")
tasks=${TASKS:-1000}
# shellcheck source=scripts/daemons.sh
. "$(dirname "$0")/daemons.sh"

if [ -z "${IS_ISOLATED:-}" ]; then IS_ISOLATED=1 exec unshare --net --mount "$0" "$@"; fi
ip link set lo up
make_work 'stop_daemons KILL node a b c'
export KUBECONFIG="$work/a/admin.kubeconfig"
unset RAFTSMAN_KUBECONFIG

quietly() {
  "$@" >"$work/output" 2>&1 </dev/null || { cat "$work/output" >&2; exit 1; }
}

start_cluster() { # VERSION
  local join=(--join https://127.0.0.1:6443 --token-file "$work/a/server.token")
  stop_daemons KILL node a b c
  rm -rf --one-file-system "${work:?}"/{node,a,b,c}
  start_daemon a "$raftsman" server --name a --advertise-address 127.0.0.1 --max-cluster-version "$1" --init --pod-network=false
  start_daemon b "$raftsman" server --name b --advertise-address 127.0.0.2 --max-cluster-version "$1" "${join[@]}"
  start_daemon c "$raftsman" server --name c --advertise-address 127.0.0.3 --max-cluster-version "$1" "${join[@]}"
  start_daemon node "$raftsman" agent --join https://127.0.0.1:6443 --token-file "$work/a/agent.token" --node-name node \
    --image-root '*=/' --loopback-dns=false
}

has_logs() { # COUNT
  [ "$(find "$work"/{a,b,c}/log-archive -name '*.ok' 2>/dev/null | wc -l)" -ge "$1" ]
}

measure() { # VERSION COPIES
  start_cluster "$1"
  local started=$EPOCHREALTIME
  quietly "$raftsman" job run --detach --name array --image any --array "$tasks" --parallel 20 -- seq 100
  quietly "$raftsman" job watch array
  retry 600 "all logs" has_logs $((tasks * $2))
  awk -v copies="$2" -v tasks="$tasks" -v from="$started" -v to="$EPOCHREALTIME" \
    'BEGIN { printf "copies of each log: %d, %.1f tasks/s\n", copies, tasks / (to - from) }'
}

for _ in $(seq "${ROUNDS:-3}"); do
  measure 5 1
  measure 6 2
done

SECONDS=0
quietly "$raftsman" job run --detach --name large --image any -- sh -c "base64 /dev/urandom | head -c ${MB:-1000}MB"
quietly "$raftsman" job watch large
retry 600 "the large log" has_logs $((tasks * 2 + 2))
for name in node a b c; do
  awk -v name="$name" '/^VmHWM/ { printf "peak memory of %s: %d MB\n", name, $2 * 1024 / 1e6 }' "/proc/$(<"$work/$name.pid")/status"
done
echo "printing and archiving ${MB:-1000} MB took $SECONDS s"
