#!/usr/bin/env bash
# Starts three servers and three agents, submits deploy/examples/failover.yaml with grpcurl, kills the controllers' leader, and
# checks that each task ran once. Uses deploy/docker-compose.yml, or local processes where Docker cannot run it.
#   [KEEP=1] [DOCKER=0] demo_cluster.sh RAFTSMAN    KEEP=1 leaves the cluster running; DOCKER=0 does not look for Docker
#   demo_cluster.sh --stop DIR                      removes a cluster that was kept
# RAFTSMAN_DEMO_NAME names the Compose project and its image. RAFTSMAN_PORT_A, _B and _C set the API ports, by default free ones.
set -euo pipefail
top=$(realpath "$(dirname "$0")/..")
# shellcheck source=scripts/daemons.sh
. "$top/scripts/daemons.sh"

# As in the manifest.
TASKS=30 TICK_SECONDS=5 STARTS=/var/tmp/starts
SERVERS=(server-a server-b server-c) AGENTS=(agent-1 agent-2 agent-3)
declare -A ports

step() { printf '\n== %s\n' "$*"; }
show() { echo "\$ raftsman $*"; "$raftsman" "$@"; }

# Each runner, `docker` and `local`, has five functions: up, kill, starts (what the tasks wrote), logs and down.

compose() { if command -v docker-compose >/dev/null; then docker-compose "$@"; else docker compose "$@"; fi </dev/null; }

# Builds the image, or prints why Docker cannot run the cluster.
docker_prepare() {
  [ "${DOCKER:-1}" != 0 ] || { echo "DOCKER=0 is set."; return 1; }
  timeout 20 docker ps >/dev/null 2>&1 || { echo "No Docker engine is reachable."; return 1; }
  compose version >/dev/null 2>&1 || { echo "Docker Compose is not installed."; return 1; }
  step "Building the image $RAFTSMAN_IMAGE"
  has_image=true
  "$top/scripts/images.sh" "$raftsman" "$RAFTSMAN_IMAGE" || { echo "The image could not be built."; return 1; }
  [ "$(docker run --rm --network none --entrypoint cat "$RAFTSMAN_IMAGE" /proc/self/cgroup)" = 0::/ ] || return 0
  COMPOSE_FILE+=":$top/deploy/docker-compose.cgroup2.yml"
  compose config >/dev/null 2>&1 || { echo "With cgroup v2, the agents need Docker Compose 2.15 or newer."; return 1; }
}

docker_up() {
  compose up --detach >"$work/compose.log" 2>&1 || fail "$(<"$work/compose.log")"
  retry 120 "the admin's credentials" "$top/deploy/compose-host.sh" credentials "$work"
}

docker_kill() { compose kill "$1"; }

docker_starts() {
  for agent in "${AGENTS[@]}"; do
    compose exec -T "$agent" sh -c "[ ! -e $STARTS/$1 ] || cat $STARTS/$1" || return
  done
}

docker_logs() { compose logs --no-color --tail 5; }

docker_down() {
  # A Pod's cgroups are outside its agent's container.
  delete_jobs
  compose down --volumes --timeout 1 >"$work/compose.log" 2>&1 || fail "$(<"$work/compose.log")"
}

local_up() {
  local join=(--join "https://127.0.0.1:${ports[server-a]}" --token-file) flags=(--init --pod-network=false) port=$((first_port + 3))
  for server in "${SERVERS[@]}"; do
    start_daemon "$server" "$raftsman" server "${flags[@]}" --name "${server#server-}" --advertise-address 127.0.0.1 \
      --listen-api "127.0.0.1:${ports[$server]}" --listen-client "127.0.0.1:$((port++))" --listen-peer "127.0.0.1:$((port++))"
    flags=("${join[@]}" "$work/server-a/server.token")
  done
  for agent in "${AGENTS[@]}"; do
    start_daemon "$agent" "$raftsman" agent "${join[@]}" "$work/server-a/agent.token" --node-name "$agent" \
      --image-root '*=/' --loopback-dns=false --eviction-hard 'memory.available<100Mi,nodefs.available<1Gi'
  done
  RAFTSMAN_ADMIN_KUBECONFIG="$work/server-a/admin.kubeconfig" "$top/deploy/compose-host.sh" credentials "$work" 2>/dev/null
  manifest=${manifest//"$STARTS"/"$work/starts"}
}

local_kill() { stop_daemons KILL "$1"; }
local_starts() { cat "$work/starts/$1"; }
local_logs() { tail -n 5 "$work"/*.log; }

local_down() {
  # Containers would outlive their agents.
  delete_jobs
  stop_daemons TERM "${AGENTS[@]}"
  stop_daemons KILL "${SERVERS[@]}"
}

rpc() { # METHOD <REQUEST
  "$grpcurl" -max-time 30 -cacert "$work/ca.crt" -cert "$work/admin.crt" -key "$work/admin.key" -d @ \
    "$("$top/deploy/compose-host.sh" address "$work")" "raftsman.v1.$1"
}

has_no_pods() { rpc PodService/List <<<'{}' | jq -e '.items | length == 0' >/dev/null; }

delete_jobs() {
  [ -e "$work/submitted" ] || return 0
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
  touch "$work/submitted"
  jq -Rs '{manifest: .}' <<<"$manifest" | rpc ManifestService/Apply | jq -r '"\(.kind) \(.name) \(.action)"'
  retry 120 "the first task" job_status '.succeeded > 0' >/dev/null
  retry 120 "the CronJob's first run" has_ticked_after 0
}

kill_leader() {
  local leader succeeded
  leader=$(retry 60 "a leader" leader_except none)
  succeeded=$(retry 60 "the Job's status" job_status .succeeded)
  [ "$succeeded" -lt "$TASKS" ] || fail "the Job finished before the leader was killed"
  step "Killing $leader, the controllers' leader, after $succeeded of $TASKS tasks"
  "${runner}_kill" "$leader"
  leader=$(retry 120 "a new leader" leader_except "$leader")
  echo "The new leader is $leader."
}

verify() {
  local first last times
  last=$(cron_time .status.lastScheduleTime)
  show job watch tasks --timeout 5m
  retry 120 "a run of the CronJob under the new leader" has_ticked_after "$last"
  show cron pause ticks
  "$raftsman" job watch --all --timeout 2m >/dev/null
  show job list

  step "Counting the starts that the tasks recorded on their nodes"
  # shellcheck disable=SC2046 # One argument for each task.
  "${runner}_starts" tasks | "$top/scripts/ran_once.sh" $(seq 0 $((TASKS - 1)))
  echo "Each of the Job's $TASKS tasks ran exactly once."
  first=$(cron_time .metadata.creationTimestamp)
  last=$(cron_time .status.lastScheduleTime)
  mapfile -t times < <(seq $((first + TICK_SECONDS)) "$TICK_SECONDS" "$last")
  "${runner}_starts" ticks | date -f - +%s | "$top/scripts/ran_once.sh" "${times[@]}"
  echo "Each of the CronJob's ${#times[@]} scheduled times ran exactly once."
}

# Nine unused ports in a row, below the range that the kernel assigns.
choose_ports() {
  while first_port=$((20000 + RANDOM % 10000)); do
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
  if [ -n "$runner" ] && [ "$code" != 0 ] && [ "$code" -lt 128 ]; then "${runner}_logs" >&2; fi
  if [ -n "$runner" ] && [ "${KEEP:-0}" != 0 ]; then
    declare -p runner has_image raftsman grpcurl KUBECONFIG RAFTSMAN_{IMAGE,PORT_A,PORT_B,PORT_C} \
      COMPOSE_{FILE,PROJECT_NAME} XDG_CACHE_HOME "${!DOCKER_@}" >"$work/demo.env"
    step "The cluster is still running"
    printf 'To use it:     export KUBECONFIG=%q; %q status\n' "$KUBECONFIG" "$raftsman"
    printf 'To remove it:  %q --stop %q\n' "$top/scripts/demo_cluster.sh" "$work"
  else
    clean_up || code=1
  fi
  [ "$code" = 0 ] || echo "The demo did not finish; the cause is above." >&2
  exit "$code"
}

# The user's settings must not point any command at another cluster.
for variable in "${!RAFTSMAN_@}"; do
  [[ $variable =~ ^RAFTSMAN_(CACHE|PEERS|DEMO_NAME|PORT_[ABC]|HEARTBEAT_INTERVAL)$ ]] || unset "$variable"
done

if [ "${1:-}" = --stop ]; then
  work=$(realpath "${2:?usage: demo_cluster.sh --stop DIR}")
  [ -f "$work/demo.env" ] || fail "$work is not the directory of a demo cluster"
  # shellcheck source=/dev/null
  . "$work/demo.env"
  clean_up
  exit
fi

raftsman=$(realpath -e "${1:?usage: demo_cluster.sh RAFTSMAN}")
grpcurl=$("$top/scripts/grpcurl.sh")
manifest=$(<"$top/deploy/examples/failover.yaml")
runner='' has_image=false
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
