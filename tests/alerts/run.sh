#!/usr/bin/env bash
# A real Prometheus with deploy/alerts.yml watches three servers and three nodes. It must stay silent during a rolling restart,
# and then alert on each fault. The rules keep their real delays, so this takes about 12 minutes.
#   run.sh BIN_DIR
# Needs root. Everything runs in new network and mount namespaces.
set -euo pipefail
bin=$(realpath "${1:?usage: run.sh BIN_DIR}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
export PATH="$bin:$PATH:$RAFTSMAN_CACHE/prometheus/usr/bin"

if [ "${2:-}" != --inside ]; then
  for tool in ip nft curl jq mkfs.ext4; do
    command -v "$tool" >/dev/null || { echo "needed: $tool" >&2; exit 1; }
  done
  if ! command -v prometheus >/dev/null; then
    # Installing the package would start a system service.
    mkdir -p "$RAFTSMAN_CACHE/prometheus"
    scripts/debian_package.sh "$RAFTSMAN_CACHE/prometheus" prometheus
  fi
  exec unshare --net --mount tests/alerts/run.sh "$bin" --inside
fi

work=$(mktemp -d)
cp deploy/alerts.yml "$work"
cd "$work"
export KUBECONFIG="$work/a/admin.kubeconfig" XDG_CACHE_HOME="$work/cache" XDG_STATE_HOME="$work/state"
declare -A namespace daemon

clean_up() {
  local code=$? name
  set +e
  # This also ends the agents' helper processes.
  for name in "${!namespace[@]}"; do
    ip netns pids "$name" | xargs -r kill -KILL
  done
  jobs -p | xargs -r kill -KILL
  wait
  findmnt -lno TARGET | grep "^$work/" | sort -r | xargs -r umount --lazy
  if [ "$code" = 0 ]; then rm -rf --one-file-system "$work"; else echo "the logs are in $work"; fi
} 2>/dev/null
trap clean_up EXIT

say() { printf '%4d s  %s\n' "$SECONDS" "$*"; }

query() {
  curl --silent --noproxy '*' 127.0.0.1:9099/api/v1/query --data-urlencode "query=$1" | jq -ce '.data.result[].metric' | grep .
}

fail() {
  say "FAILED: $*"
  query ALERTS || true
  timeout 60 raftsman status || true
  exit 1
}

# wait_for SECONDS COMMAND...
wait_for() {
  local deadline=$((SECONDS + $1))
  until "${@:2}" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out: ${*:2}"
    sleep 1
  done
}

# fires ALERT [LABEL_MATCHERS]
fires() {
  wait_for 540 query "ALERTS{alertstate='firing', alertname='$1', ${2:-}}"
  say "firing: $*"
}

# never_fired [LABEL_MATCHERS]
never_fired() {
  if query "count_over_time(ALERTS{alertstate='firing', ${1:-}}[1h])"; then fail "these alerts have fired"; fi
}

on() { nsenter --net="${namespace[$1]}" "${@:2}"; }

# machine NAME HOST_NUMBER
machine() {
  ip netns add "$1"
  namespace[$1]=/run/netns/$1
  ip link add name "v$1" type veth peer name eth0 netns "$1"
  ip link set dev "v$1" master br0 up
  on "$1" sh -c "ip link set lo up; ip addr add 10.0.0.$2/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.0.254"
}

start() {
  : >"$1.out"
  nsenter --net="${namespace[$1]}" raftsman "${@:2}" --data-dir "$work/$1" --listen-metrics 0.0.0.0:9090 >"$1.out" 2>>"$1.log" &
  daemon[$1]=$!
  wait_for 120 grep -q ^ready "$1.out"
}

start_agent() {
  start "$1" agent --node-name "$1-$$" --join https://10.0.0.1:6443 --token-file a/agent.token --image-root '*=/' \
    --eviction-hard 'nodefs.available<1%'
}

# stop SIGNAL NAME
stop() {
  kill "-$1" "${daemon[$2]}"
  wait "${daemon[$2]}" || true
} 2>/dev/null

# block NAME MATCH
block() {
  on "$1" nft "add table inet fault; add chain inet fault input { type filter hook input priority 0; };
    add rule inet fault input iif eth0 $2 drop"
}

has_three_voters() { [ "$(raftsman status | grep -cE '(leader|follower) +healthy')" = 3 ]; }

mkdir -p /run/netns
mount -t tmpfs netns /run/netns
ip link set lo up
ip link add name br0 address 02:00:00:00:00:fe type bridge
ip addr add 10.0.0.254/24 dev br0
ip link set br0 up
declare -A number=([a]=1 [b]=2 [c]=3 [n1]=11 [n2]=12 [n3]=13)
for name in "${!number[@]}"; do
  machine "$name" "${number[$name]}"
  mkdir "$name"
done
for name in a b c; do mount -t tmpfs -o size=16g,mode=700 disk "$name"; done
truncate -s 2G n2.img
mkfs.ext4 -q -J size=4 n2.img
mount -o loop,errors=remount-ro n2.img n2
chmod 700 n1 n2 n3

start a server --init --name a
for name in b c; do start "$name" server --name "$name" --join https://10.0.0.1:6443 --token-file a/server.token; done
wait_for 120 has_three_voters
for name in n1 n2 n3; do start_agent "$name"; done

cat >prometheus.yml <<EOF
global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: [alerts.yml]
scrape_configs:
  - {job_name: raftsman, static_configs: [{targets: ["10.0.0.1:9090", "10.0.0.2:9090", "10.0.0.3:9090"]}]}
  - {job_name: raftsman-agent, static_configs: [{targets: ["10.0.0.11:9090", "10.0.0.12:9090", "10.0.0.13:9090"]}]}
EOF
prometheus --config.file prometheus.yml --web.listen-address 127.0.0.1:9099 --storage.tsdb.path tsdb 2>prometheus.log &
wait_for 120 query 'sum(up) == 6'

say "restarting each server and agent"
for name in a b c; do
  stop TERM "$name"
  # Long enough for the other servers to report it.
  wait_for 90 query "raftsman:health_findings{kind='MemberDown', subject='server/$name'}"
  start "$name" server
  wait_for 120 has_three_voters
done
for name in n1 n2 n3; do
  stop TERM "$name"
  start_agent "$name"
done
wait_for 240 query 'absent(ALERTS)'
never_fired
say "no alert has fired, and none is pending"

raftsman status -o json >status.json
leader=$(jq -r '.members[] | select(.role == "leader").name' status.json)
mapfile -t followers < <(jq -r '.members[] | select(.role == "follower").name' status.json)
say "firewalling the leader $leader, shrinking the disks of ${followers[*]}, making n2 read-only, and blocking n3's Pod network"
block "$leader" 'tcp dport {2379, 2380, 6443}'
mount -o remount,size=4g "$work/${followers[0]}"
mount -o remount,size=7g "$work/${followers[1]}"
mount -o remount,abort "$work/n2"
block n3 'udp dport 4789'
say "blocking only the API port of ${followers[1]}"
block "${followers[1]}" 'tcp dport 6443'
fires RaftsmanMemberDown "subject='server/$leader'"
fires RaftsmanHealthError "kind='ServerDiskFull', subject='server/${followers[0]}'"
fires RaftsmanAPIPortUnreachable "subject='server/${followers[1]}'"
raftsman status || true
raftsman node list

say "killing $leader"
stop KILL "$leader"
fires RaftsmanServerDiskLow "subject='server/${followers[1]}'"
fires RaftsmanNodeUnhealthy "instance='10.0.0.12:9090'"
fires RaftsmanServerDown "instance='10.0.0.${number[$leader]}:9090'"
fires RaftsmanNodeNetworkFailing "subject='node/n3-$$'"
never_fired "alertname='RaftsmanMemberDown', subject!='server/$leader'"
never_fired "alertname='RaftsmanAllServersDown'"
never_fired "kind='NoQuorum'"

say "killing ${followers[*]}"
for name in "${followers[@]}"; do stop KILL "$name"; done
fires RaftsmanAllServersDown
say "passed; these alerts have fired:"
query "count_over_time(ALERTS{alertstate='firing'}[1h])"
