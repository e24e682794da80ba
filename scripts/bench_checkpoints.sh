#!/usr/bin/env bash
# Measures what it costs a node to store a state that does not compress: as results, and as the checkpoint of a running task.
# Then resumes from that checkpoint on another node, and compares the files. Needs root and python3, and free disk space of
# five times the state.
#   [MIB=2048] [ROUNDS=3] bench_checkpoints.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_checkpoints.sh RAFTSMAN}")
mib=${MIB:-2048}
RESULTS_MIB_MAX=5000
# shellcheck source=scripts/daemons.sh
. "$(dirname "$0")/daemons.sh"

if [ -z "${IS_ISOLATED:-}" ]; then IS_ISOLATED=1 exec unshare --net --mount "$0" "$@"; fi
ip link set lo up
make_work 'stop_daemons TERM first second server'
export KUBECONFIG="$work/server/admin.kubeconfig"
unset RAFTSMAN_KUBECONFIG

start_agent() { # NAME
  start_daemon "$1" "$raftsman" agent --join https://127.0.0.1:6443 --token-file "$work/server/agent.token" --node-name "$1" \
    --image-root '*=/' --loopback-dns=false --eviction-hard 'memory.available<100Mi,nodefs.available<1Gi'
}

quietly() {
  "$@" >"$work/output" 2>&1 </dev/null || { cat "$work/output" >&2; exit 1; }
}

# With the processes that pack and copy for it. The containers are not its children.
cpu_ticks() { awk '{ print $14 + $15 + $16 + $17 }' "/proc/$(<"$work/$1.pid")/stat"; }

report() { # WHAT AGENT TICKS_BEFORE
  local ticks=$(($(cpu_ticks "$2") - $3))
  awk -v what="$1" -v ticks="$ticks" -v hertz="$(getconf CLK_TCK)" -v seconds="$SECONDS" '/^VmHWM/ {
    printf "%s: %.2f CPU-seconds, %d s in all, agent peak %d MB\n", what, ticks / hertz, seconds, $2 * 1024 / 1e6 }' \
    "/proc/$(<"$work/$2.pid")/status" >>"$work/figures"
}

run() { # NAME FLAG... -- COMMAND...
  quietly "$raftsman" job run --name "$1" --image any --upload task.py "${@:2}"
}

is_stored() { "$raftsman" job why "$1" | grep -q 'the stored checkpoint'; }

forget() { # JOB
  quietly "$raftsman" job cancel "$1"
  retry 120 "the files of $1 to be unused" "$raftsman" files delete --force "job/$1" >/dev/null
}

cd "$work"
cat >task.py <<'EOF'
import hashlib, os, pathlib, sys, time

def digest(path):
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()

state = pathlib.Path("state")
if (state / "digests").exists():
    sys.exit((state / "digests").read_text().split() != [digest(path) for path in sorted(state.glob("part*"))])
state.mkdir(exist_ok=True)
for part in range(8):
    with (state / f"part{part}").open("wb") as file:
        for _ in range(int(sys.argv[1]) // 8):
            file.write(os.urandom(1 << 20))
(state / "digests").write_text(" ".join(digest(path) for path in sorted(state.glob("part*"))))
longest, last = 0, time.monotonic()
while sys.argv[2] == "wait":
    time.sleep(0.001)
    now = time.monotonic()
    if now - last > longest:
        longest = now - last
        print(f"{longest * 1000:.0f} ms", flush=True)
    last = now
EOF

start_daemon server "$raftsman" server --init --name server --advertise-address 127.0.0.1 --pod-network=false
start_agent first
start_agent second

for round in $(seq "${ROUNDS:-3}"); do
  quietly "$raftsman" node cordon second
  quietly "$raftsman" node uncordon first
  if [ "$mib" -le "$RESULTS_MIB_MAX" ]; then
    before=$(cpu_ticks first) SECONDS=0
    run "results-$round" --collect state -- python3 task.py "$mib" exit
    report results first "$before"
    forget "results-$round"
  fi

  before=$(cpu_ticks first) SECONDS=0
  run "copy-$round" --detach --checkpoint state -- python3 task.py "$mib" wait
  retry 1800 "a stored checkpoint" is_stored "copy-$round"
  report "copy of a running task" first "$before"
  echo "longest pause of that task: $("$raftsman" job logs "copy-$round" | tail -n 1)" >>"$work/figures"

  quietly "$raftsman" node uncordon second
  before=$(cpu_ticks second) SECONDS=0
  quietly "$raftsman" node drain first
  quietly "$raftsman" job watch "copy-$round"
  report "drain and resume on another node" second "$before"
  forget "copy-$round"
done
sort "$work/figures"
