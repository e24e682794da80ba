# shellcheck shell=bash
# The two ways to run the demo's cluster, `docker` and `local`. Each has six functions: up, kill and start (one server),
# starts (what the tasks wrote), logs and down.
declare top work raftsman first_port
declare -a SERVERS AGENTS
declare -A ports

compose() { "$top/scripts/compose.sh" "$@" </dev/null; }
compose_quietly() { compose "$@" >"$work/compose.log" 2>&1 || fail "$(<"$work/compose.log")"; }

# Builds the image, or prints why Docker cannot run the cluster.
docker_prepare() {
  [ "${DOCKER:-1}" != 0 ] || { echo "DOCKER=0 is set."; return 1; }
  timeout 20 docker ps >/dev/null 2>&1 || { echo "No Docker engine is reachable."; return 1; }
  compose version >/dev/null || { echo "Docker Compose is not installed."; return 1; }
  step "Building the image $RAFTSMAN_IMAGE"
  # shellcheck disable=SC2034 # For clean_up.
  has_image=true
  "$top/scripts/images.sh" "$raftsman" "$RAFTSMAN_IMAGE" || { echo "The image could not be built."; return 1; }
}

docker_up() {
  compose_quietly up --detach
  retry 120 "the admin's credentials" "$top/deploy/compose-host.sh" credentials "$work"
}

docker_kill() { compose_quietly kill "$1"; }
docker_start() { compose_quietly start "$1"; }

docker_starts() {
  for agent in "${AGENTS[@]}"; do
    compose exec -T "$agent" sh -c "[ ! -e $STARTS/$1 ] || cat $STARTS/$1" || return
  done
}

docker_logs() { compose logs --no-color --tail "$1"; }

docker_down() {
  # A Pod's cgroups are outside its agent's container.
  delete_jobs
  compose_quietly down --volumes --timeout 1
}

local_start() {
  local -A offsets=([server-a]=3 [server-b]=5 [server-c]=7)
  local port=$((first_port + ${offsets[$1]}))
  local flags=(--join "https://127.0.0.1:${ports[server-a]}" --token-file "$work/server-a/server.token")
  [ "$1" != server-a ] || flags=(--init --pod-network=false)
  start_daemon "$1" "$raftsman" server "${flags[@]}" --name "${1#server-}" --advertise-address 127.0.0.1 \
    --listen-api "127.0.0.1:${ports[$1]}" --listen-client "127.0.0.1:$port" --listen-peer "127.0.0.1:$((port + 1))"
}

local_up() {
  local join=(--join "https://127.0.0.1:${ports[server-a]}" --token-file)
  for server in "${SERVERS[@]}"; do local_start "$server"; done
  for agent in "${AGENTS[@]}"; do
    start_daemon "$agent" "$raftsman" agent "${join[@]}" "$work/server-a/agent.token" --node-name "$agent" \
      --image-root '*=/' --loopback-dns=false --eviction-hard 'memory.available<100Mi,nodefs.available<1Gi'
  done
  RAFTSMAN_ADMIN_KUBECONFIG="$work/server-a/admin.kubeconfig" "$top/deploy/compose-host.sh" credentials "$work" 2>/dev/null
  manifest=${manifest//"$STARTS"/"$work/starts"}
}

local_kill() { stop_daemons KILL "$1"; }
local_starts() { cat "$work/starts/$1"; }
local_logs() { tail -n "$1" "$work"/*.log; }

local_down() {
  # Containers would outlive their agents.
  delete_jobs
  stop_daemons TERM "${AGENTS[@]}"
  stop_daemons KILL "${SERVERS[@]}"
}
