#!/usr/bin/env bash
# Measures the longest pause between the task starts of a serial Job, while one of three servers fails. That server leads the
# store, the controllers and the scheduler, and the node joined through it. Fails if a task is lost or repeated. Needs root.
#   [RUNS=3] bench_failover.sh RAFTSMAN [stop|kill|unplug|cut-off|firewall|mtu]...    all by default
#
#   stop      SIGTERM                        unplug    its link goes down
#   kill      SIGKILL                        cut-off   it loses the other servers, but the node still reaches it
#   firewall  it drops inbound connections   mtu       the other servers lose its packets of over 1,000 bytes
#
# Each run has a new cluster in network namespaces of its own.
set -euo pipefail
export LC_ALL=C
scripts=$(realpath "$(dirname "$0")")
# shellcheck source=scripts/daemons.sh
. "$scripts/daemons.sh"

TASKS=150 TASKS_BEFORE_FAULT=20 STALL_SECONDS=60
declare -A ADDRESS=([a]=192.0.2.11 [b]=192.0.2.12 [c]=192.0.2.13)

start_server() { # NAME FLAG...
  ip netns add "$1"
  ip link add "to-$1" up master switch type veth peer name eth0 netns "$1"
  ip -n "$1" address add "${ADDRESS[$1]}/24" dev eth0
  ip -n "$1" link set eth0 up
  ip -n "$1" link set lo up
  start_daemon "$1" ip netns exec "$1" "$raftsman" server --name "$1" --advertise-address "${ADDRESS[$1]}" \
    --listen-metrics "${ADDRESS[$1]}:9090" "${@:2}"
}

has_metrics() { # SERVER LINE...
  local metrics line
  metrics=$(curl -fsS --noproxy '*' --max-time 5 "http://${ADDRESS[$1]}:9090/metrics") || return
  for line in "${@:2}"; do grep -qxF "$line" <<<"$metrics" || return; done
}

a_leads() { has_metrics a {etcd_server_is_leader,raftsman_controllers_leading,raftsman_scheduler_leading}' 1'; }
has_started() { [ "$(wc -l <"$work/out/starts")" -ge "$1" ]; }

start_cluster() {
  # Keeps the names of the namespaces private to this run.
  mkdir -p /run/netns
  mount -t tmpfs netns /run/netns
  ip link set lo up
  ip link add switch up type bridge
  # Otherwise the bridge takes the address of a port.
  ip link set switch address 02:00:00:00:00:01
  ip address add 192.0.2.1/24 dev switch
  local join=(--join "https://${ADDRESS[a]}:6443" --token-file)
  start_server a --init --pod-network=false
  for server in b c; do
    start_server "$server" "${join[@]}" "$work/a/server.token"
    retry 60 "server $server to vote" has_metrics "$server" 'etcd_server_is_learner 0'
  done
  start_daemon node "$raftsman" agent "${join[@]}" "$work/a/agent.token" --node-name node --image-root '*=/' \
    --loopback-dns=false --eviction-hard 'nodefs.available<1Gi'
}

drop_at() { # SERVER SOURCES [MATCH]
  ip netns exec "$1" nft "add table ip fault; add chain ip fault input { type filter hook input priority 0; };
    add rule ip fault input ip saddr { $2 } ${3:-} drop"
}

inject() {
  case $1 in
    stop) kill -TERM "$(<"$work/a.pid")" ;;
    kill) kill -KILL "$(<"$work/a.pid")" ;;
    unplug) ip link set to-a down ;;
    # The receivers drop the packets, so that no sender gets an error.
    cut-off) drop_at a "${ADDRESS[b]}, ${ADDRESS[c]}"; drop_at b "${ADDRESS[a]}"; drop_at c "${ADDRESS[a]}" ;;
    firewall) drop_at a 0.0.0.0/0 'iif eth0 tcp dport { 2379, 2380, 6443 }' ;;
    mtu) for server in b c; do drop_at "$server" "${ADDRESS[a]}" 'meta length > 1000'; done ;;
  esac
}

# Prints the longest pause in seconds.
measure() { # FAULT
  make_work 'stop_daemons TERM node; stop_daemons KILL a b c'
  unset "${!RAFTSMAN_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  export KUBECONFIG=$work/b/admin.kubeconfig XDG_CACHE_HOME=$work/cache
  start_cluster
  mkdir "$work/out"
  touch "$work/out/starts"
  # shellcheck disable=SC2016 # The task expands these.
  "$raftsman" job run --detach --name serial --image host --volume "$work/out:/mnt" --array "$TASKS" --parallel 1 -- \
    sh -c 'date "+%s.%N $JOB_COMPLETION_INDEX" >>/mnt/starts' >/dev/null
  retry 120 "the first tasks" has_started "$TASKS_BEFORE_FAULT"
  a_leads || fail "server a lost its leadership before the fault; the machine may be too busy"
  local before task
  before=$(wc -l <"$work/out/starts")
  inject "$1"
  if has_started $((TASKS / 2)); then fail "half of the Job ran before the fault"; fi
  for ((task = before + 1; task <= TASKS; task++)); do
    retry "$STALL_SECONDS" "task $task of $TASKS to start after the fault $1" has_started "$task"
  done
  "$raftsman" job watch serial --timeout 60s >/dev/null
  # shellcheck disable=SC2046 # One argument for each task.
  cut -d' ' -f2 "$work/out/starts" | "$scripts/ran_once.sh" $(seq 0 $((TASKS - 1)))
  awk -v before="$before" 'NR > before && $1 - previous > longest { longest = $1 - previous }
    { previous = $1 } END { print longest }' "$work/out/starts"
}

main() {
  local runs=${RUNS:-3} fault run pauses
  [ $# -gt 0 ] || set -- stop kill unplug cut-off firewall mtu
  for fault; do
    [[ $fault =~ ^(stop|kill|unplug|cut-off|firewall|mtu)$ ]] ||
      fail "unknown fault $fault; expected stop, kill, unplug, cut-off, firewall or mtu"
  done
  [[ $runs =~ ^[1-9][0-9]*$ ]] || fail "RUNS must be a positive number"
  [ "$(id -u)" = 0 ] || fail "network namespaces need root"
  echo "Longest pause between task starts: median of $runs runs (range)"
  for fault; do
    pauses=()
    for ((run = 0; run < runs; run++)); do
      pauses+=("$(BENCH_FAILOVER_FAULT=$fault unshare --net --mount "$scripts/bench_failover.sh" "$raftsman")")
    done
    printf '%s\n' "${pauses[@]}" | sort -g | awk -v fault="$fault" '{ pause[NR] = $1 } END {
      median = (pause[int((NR + 1) / 2)] + pause[int(NR / 2) + 1]) / 2
      printf "%-8s %5.2f s (%.2f to %.2f)\n", fault, median, pause[1], pause[NR] }'
  done
}

raftsman=$(realpath -e "${1:?usage: bench_failover.sh RAFTSMAN [stop|kill|unplug|cut-off|firewall|mtu]...}")
if [ -n "${BENCH_FAILOVER_FAULT:-}" ]; then measure "$BENCH_FAILOVER_FAULT"; else main "${@:2}"; fi
