#!/usr/bin/env bash
# Runs `raftsman bench fairness` on a cluster with one real agent. Simulated nodes would be exempt from fairness.
set -euo pipefail
raftsman="${1:?the raftsman binary}"
shift

work=$(mktemp -d)
"$raftsman" dev --data-dir "$work/data" --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 --image-root '*=/' \
  >"$work/ready" 2>"$work/log" &
dev=$!
trap 'kill -TERM "$dev" 2>/dev/null || true; wait "$dev" 2>/dev/null || true; rm -rf "$work"' EXIT
until grep -q '^ready ' "$work/ready"; do
  kill -0 "$dev" 2>/dev/null || { tail -n 5 "$work/log" >&2; exit 1; }
  sleep 0.2
done
"$raftsman" bench fairness --kubeconfig "$work/data/admin.kubeconfig" "$@"
