#!/usr/bin/env bash
# The first Job, end to end: starts `raftsman dev`, runs deploy/examples/pi-awk.yaml and shows what came of it.
set -euo pipefail
cd "$(dirname "$0")/.."
raftsman="${1:?the raftsman binary}"

data=$(mktemp -d)
"$raftsman" dev --data-dir "$data" --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 \
  --image-root '*=/' --eviction-hard 'memory.available<100Mi,nodefs.available<1Gi' \
  >"$data/ready" 2>"$data/log" &
dev=$!
finish() {
  kill -TERM "$dev" 2>/dev/null || true
  wait "$dev" 2>/dev/null || true
  rm -rf "$data"
}
trap finish EXIT

echo "starting raftsman dev (data in $data)"
for _ in $(seq 300); do
  grep -q '^ready ' "$data/ready" && break
  kill -0 "$dev" 2>/dev/null || { cat "$data/log" >&2; exit 1; }
  sleep 0.1
done
grep '^ready ' "$data/ready" || { tail -n 20 "$data/log" >&2; exit 1; }
export RAFTSMAN_KUBECONFIG="$data/admin.kubeconfig"

step() { printf '\n$ raftsman %s\n' "$*"; "$raftsman" "$@"; }
step job submit deploy/examples/pi-awk.yaml
step job watch pi-awk
printf '\n$ raftsman job logs pi-awk\n'
"$raftsman" job logs pi-awk | cut -c1-76
step job list

cat <<EOF

That was one Job on a real control plane: raft store, API server, controllers, scheduler and an agent.
To go on, start one that stays, in a terminal of its own:

  $raftsman dev

and submit more work. kubectl (1.30 or newer) works too:

  export KUBECONFIG=\${XDG_STATE_HOME:-\$HOME/.local/state}/raftsman/admin.kubeconfig
  $raftsman job submit deploy/examples/paral.yaml
  $raftsman job watch paral
EOF
