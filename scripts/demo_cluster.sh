#!/usr/bin/env bash
# Starts three servers and three agents, submits deploy/examples/failover.yaml with grpcurl, kills the controllers' leader, and
# checks that each task ran once and that a resumed watch missed no event. Uses deploy/docker-compose.yml, or
# local processes where Docker cannot run it.
#   [KEEP=1] [DOCKER=0] demo_cluster.sh RAFTSMAN    KEEP=1 leaves the cluster running; DOCKER=0 does not look for Docker
#   demo_cluster.sh --logs DIR                      prints the last log lines of a cluster that was kept
#   demo_cluster.sh --stop DIR                      removes a cluster that was kept
# RAFTSMAN_DEMO_NAME names the Compose project and its image. RAFTSMAN_PORT_A, _B and _C set the API ports, by default free ones.
set -euo pipefail
top=$(realpath "$(dirname "$0")/..")
# shellcheck source=scripts/daemons.sh
. "$top/scripts/daemons.sh"
# shellcheck source=scripts/demo_cluster/runners.sh
. "$top/scripts/demo_cluster/runners.sh"
# shellcheck source=scripts/demo_cluster/watch.sh
. "$top/scripts/demo_cluster/watch.sh"
# shellcheck source=scripts/demo_cluster/keep.sh
. "$top/scripts/demo_cluster/keep.sh"

# As in the manifest.
TASKS=30 TICK_SECONDS=5 STARTS=/var/tmp/starts
SERVERS=(server-a server-b server-c) AGENTS=(agent-1 agent-2 agent-3)
declare -A ports

step() { printf '\n== %s\n' "$*"; }
show() { echo "\$ raftsman $*"; "$raftsman" "$@"; }

rpc() { # METHOD <REQUEST
  local address
  address=$("$top/deploy/compose-host.sh" address "$work") || return
  "$grpcurl" -max-time 30 -cacert "$work/ca.crt" -cert "$work/admin.crt" -key "$work/admin.key" -d @ "$address" "raftsman.v1.$1"
}

has_no_pods() { rpc PodService/List <<<'{}' | jq -e '.items | length == 0' >/dev/null; }

delete_jobs() {
  [ -e "$work/submitted" ] || return 0
  (retry 10 "a server" "$top/deploy/compose-host.sh" address "$work") >/dev/null 2>&1 || return 0
  { timeout 30 "$raftsman" cron delete --all -A && timeout 60 "$raftsman" job delete --all -A; } >/dev/null 2>&1 || true
  (retry 40 "the Pods to stop" has_no_pods) || true
}

# A server that has just joined is a learner, and does not count for the quorum yet.
is_up() {
  rpc StatusService/Get <<<'{}' | jq -e '
    ([.members[] | select(.health == "healthy" and (.role == "leader" or .role == "follower"))] | length == 3) and
    ([.nodes[]? | select(.ready == "True")] | length == 3)' >/dev/null
}

leader_except() { # SERVER
  rpc LeaseService/Get <<<'{"namespace": "kube-system", "name": "controllers"}' |
    jq -er --arg except "$1" '.spec.holderIdentity | select(length > 0) | "server-" + split("-")[0] | select(. != $except)'
}

job_status() { rpc JobService/Get <<<'{"name": "tasks"}' | jq -e ".status | $1"; }
cron_time() { "$raftsman" cron list -o json | jq -e ".items[0] | $1 | fromdate"; }
has_ticked_after() { [ "$(cron_time .status.lastScheduleTime)" -gt "$1" ]; }

submit() {
  step "Submitting a Job of $TASKS tasks, and a CronJob that runs every $TICK_SECONDS seconds"
  echo "\$ jq -Rs '{manifest: .}' deploy/examples/failover.yaml | grpcurl ... raftsman.v1.ManifestService/Apply"
  record_first_revision
  touch "$work/submitted"
  jq -Rs '{manifest: .}' <<<"$manifest" | rpc ManifestService/Apply | jq -r '"\(.kind) \(.name) \(.action)"'
  retry 120 "the first task" job_status '.succeeded > 0' >/dev/null
  retry 120 "the CronJob's first run" has_ticked_after 0
}

kill_leader() {
  local succeeded
  killed=$(retry 60 "a leader" leader_except none)
  start_watch "$killed"
  succeeded=$(retry 60 "the Job's status" job_status .succeeded)
  [ "$succeeded" -lt "$TASKS" ] || fail "the Job finished before the leader was killed"
  step "Killing $killed, the controllers' leader, after $succeeded of $TASKS tasks"
  "${runner}_kill" "$killed"
  leader=$(retry 120 "a new leader" leader_except "$killed")
  echo "The new leader is $leader."
  resume_watch "$leader"
}

restart_killed() {
  step "Restarting $killed"
  "${runner}_start" "$killed"
  retry 180 "$killed to serve again" curl -fsS --noproxy '*' --max-time 5 --cacert "$work/ca.crt" \
    "https://127.0.0.1:${ports[$killed]}/readyz" >/dev/null
  retry 180 "three servers and three nodes" is_up
  retry 120 "a healthy cluster" "$raftsman" status
}

verify() {
  local first last times tasks third
  mapfile -t tasks < <(seq 0 $((TASKS - 1)))
  last=$(cron_time .status.lastScheduleTime)
  show job watch tasks --timeout 5m
  retry 120 "a run of the CronJob under the new leader" has_ticked_after "$last"
  show cron pause ticks
  "$raftsman" job watch --all --timeout 2m >/dev/null
  show job list

  third=$(printf '%s\n' "${SERVERS[@]}" | grep -vx -e "$killed" -e "$leader")
  verify_watch "$third" "${tasks[@]}"

  step "Counting the starts that the tasks recorded on their nodes"
  "${runner}_starts" tasks | "$top/scripts/ran_once.sh" "${tasks[@]}"
  echo "Each of the Job's $TASKS tasks ran exactly once."
  first=$(cron_time .metadata.creationTimestamp)
  last=$(cron_time .status.lastScheduleTime)
  mapfile -t times < <(seq $((first + TICK_SECONDS)) "$TICK_SECONDS" "$last")
  "${runner}_starts" ticks | date -f - +%s | "$top/scripts/ran_once.sh" "${times[@]}"
  echo "Each of the CronJob's ${#times[@]} scheduled times ran exactly once."
}

# Nine unused ports in a row, below the range that the kernel assigns and above that of the test suites.
choose_ports() {
  while first_port=$((30000 + RANDOM % 2700)); do
    seq "$first_port" $((first_port + 8)) | xargs printf ':%04X \n' | grep -qsFf - /proc/net/tcp /proc/net/tcp6 || break
  done
  export RAFTSMAN_PORT_A=${RAFTSMAN_PORT_A:-$first_port} RAFTSMAN_PORT_B=${RAFTSMAN_PORT_B:-$((first_port + 1))}
  export RAFTSMAN_PORT_C=${RAFTSMAN_PORT_C:-$((first_port + 2))}
  ports=([server-a]=$RAFTSMAN_PORT_A [server-b]=$RAFTSMAN_PORT_B [server-c]=$RAFTSMAN_PORT_C)
}

clean_up() {
  step "Removing the cluster"
  [ -z "$runner" ] || "${runner}_down"
  if "$has_image"; then docker image rm "$RAFTSMAN_IMAGE" >/dev/null 2>&1 || true; fi
  remove_work
}

finish() {
  local code=$?
  trap '' INT TERM HUP PIPE
  set +e
  stop_watch
  if [ -n "$runner" ] && [ "$code" != 0 ] && [ "$code" -lt 128 ]; then "${runner}_logs" 5 >&2; fi
  if [ -n "$runner" ] && [ "${KEEP:-0}" != 0 ]; then
    keep_cluster
    [ "$code" = 0 ] || [ -z "$killed" ] || echo "The demo killed $killed, so port ${ports[$killed]} may not respond." >&2
  else
    clean_up || code=1
  fi
  [ "$code" = 0 ] || echo "The demo did not finish; the cause is above." >&2
  exit "$code"
}

# The user's settings must not point any command at another cluster.
for variable in "${!RAFTSMAN_@}"; do
  [[ $variable =~ ^RAFTSMAN_(CACHE|PEERS|DEBIAN_MIRROR|DEMO_NAME|PORT_[ABC]|HEARTBEAT_INTERVAL)$ ]] || unset "$variable"
done

if [ "${1:-}" = --stop ] || [ "${1:-}" = --logs ]; then
  work=$(realpath "${2:?usage: demo_cluster.sh $1 DIR}")
  [ -f "$work/demo.env" ] || fail "$work is not the directory of a demo cluster"
  # shellcheck source=/dev/null
  . "$work/demo.env"
  if [ "$1" = --stop ]; then clean_up; else "${runner}_logs" 25; fi
  exit
fi

raftsman=$(realpath -e "${1:?usage: demo_cluster.sh RAFTSMAN}")
# shellcheck source=scripts/env.sh
. "$top/scripts/env.sh"
# The links of an earlier kept cluster disappear with it.
PATH=$(tr : '\n' <<<"$PATH" | grep -v '/raftsman-demo\.[^/]*/bin$' | paste -sd:)
grpcurl=$("$top/scripts/grpcurl.sh")
manifest=$(<"$top/deploy/examples/failover.yaml")
runner='' killed='' has_image=false
work=$(realpath "$(mktemp -d -t raftsman-demo.XXXXXX)")
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP PIPE
export KUBECONFIG=$work/admin.kubeconfig XDG_CACHE_HOME=$work/cache
export COMPOSE_FILE=$top/deploy/docker-compose.yml COMPOSE_PROJECT_NAME=${RAFTSMAN_DEMO_NAME:-raftsman-demo-$$}
export RAFTSMAN_IMAGE=$COMPOSE_PROJECT_NAME
choose_ports

if docker_prepare; then
  runner=docker
  step "Starting three servers and three agents with deploy/docker-compose.yml"
else
  runner=local
  step "Starting three servers and three agents as local processes instead"
fi
"${runner}_up"
retry 180 "three servers and three nodes" is_up
show node list
submit
kill_leader
verify
[ "${KEEP:-0}" = 0 ] || restart_killed
