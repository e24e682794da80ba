#!/usr/bin/env bash
# Measures `job forward` beside `kubectl port-forward`, in turns and to the same Pod.
#   [MIB=256] [ROUNDS=3] bench_forward.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_forward.sh RAFTSMAN}")
cd "$(dirname "$0")/.."
[ "${2:-}" = --in-namespace ] || exec scripts/netns.sh scripts/bench_forward.sh "$raftsman" --in-namespace
# shellcheck source=scripts/env.sh
. scripts/env.sh
# shellcheck source=scripts/daemons.sh
. scripts/daemons.sh

start_dev "$raftsman" --pod-network --image-root '*=/' --eviction-hard 'memory.available<10Mi'
export KUBECACHEDIR=$work/kube-cache XDG_CACHE_HOME=$work/cache PATH=$RAFTSMAN_PEERS:$PATH
tests=$PWD/tests/tests/suites/interactive

"$raftsman" job run --detach --name web --image host -- /usr/bin/python3 "$tests/server.py" 80 >/dev/null
retry 60 "the server" "$raftsman" job exec web -- bash -c ': </dev/tcp/127.0.0.1/80'
"$raftsman" job forward web 8001:80 2>/dev/null &
ours=$!
kubectl port-forward job/web 8002:80 >/dev/null 2>&1 &
theirs=$!
for port in 8001 8002; do
  retry 60 "port $port" python3 "$tests/measure.py" "$port" 1 >/dev/null
done
for _ in $(seq "${ROUNDS:-3}"); do
  echo "job forward:          $(python3 "$tests/measure.py" 8001 "${MIB:-256}")"
  echo "kubectl port-forward: $(python3 "$tests/measure.py" 8002 "${MIB:-256}")"
done
kill "$ours" "$theirs"
"$raftsman" job cancel web >/dev/null
