# shellcheck shell=bash
# Functions for scripts that run a cluster of local processes. The daemon NAME has its data in $work/NAME, and beside that
# NAME.pid, NAME.out and NAME.log.
declare -g work

fail() { echo "${0##*/}: $*" >&2; exit 1; }

# Repeats a command until it succeeds, and prints its output.
retry() { # SECONDS WHAT COMMAND...
  local deadline=$((SECONDS + $1)) output
  until output=$("${@:3}" 2>"$work/error"); do
    [ "$SECONDS" -lt "$deadline" ] || { cat "$work/error" >&2; fail "timed out after $1 s waiting for $2"; }
    sleep 0.2
  done
  [ -z "$output" ] || echo "$output"
}

# Checks the command line too, because the PID may have been reused.
is_running() { [ -f "$work/$1.pid" ] && grep -qszxF "$work/$1" "/proc/$(<"$work/$1.pid")/cmdline"; }

# The daemon gets its own session, so that Ctrl-C leaves the order of the shutdown to the script.
launch_daemon() { # NAME COMMAND...
  # An earlier run has left its "ready" line.
  rm -f "$work/$1.out"
  setsid "${@:2}" --data-dir "$work/$1" </dev/null >"$work/$1.out" 2>"$work/$1.log" &
  echo $! >"$work/$1.pid"
  disown
}

wait_until_ready() { # NAME...
  local name deadline=$((SECONDS + 120))
  for name; do
    until grep -qs '^ready' "$work/$name.out"; do
      if ! kill -0 "$(<"$work/$name.pid")" 2>/dev/null || [ "$SECONDS" -ge "$deadline" ]; then
        tail -n 10 "$work/$name.log" >&2
        fail "$name did not start"
      fi
      sleep 0.1
    done
  done
}

start_daemon() { # NAME COMMAND...
  launch_daemon "$@"
  wait_until_ready "$1"
}

# Creates $work. When the shell exits, it runs the commands and removes $work.
make_work() { # COMMANDS
  work=$(realpath "$(mktemp -d)")
  # shellcheck disable=SC2064 # $1 is gone when the trap runs.
  trap "$1; remove_work" EXIT
  trap 'exit 130' INT TERM HUP
}

# Runs `raftsman dev` in a new $work until the shell exits, and points all clients to it.
start_dev() { # RAFTSMAN FLAG...
  make_work 'stop_daemons TERM dev'
  start_daemon dev "$1" dev --listen-api 127.0.0.1:0 --listen-client 127.0.0.1:0 "${@:2}"
  export {RAFTSMAN_,}KUBECONFIG="$work/dev/admin.kubeconfig"
}

# Sends the signal, and waits for the daemons to exit. After 30 seconds it kills them.
stop_daemons() { # SIGNAL NAME...
  local name deadline=$((SECONDS + 30))
  for name in "${@:2}"; do
    if is_running "$name"; then kill "-$1" "$(<"$work/$name.pid")" || true; fi
  done
  for name in "${@:2}"; do
    while is_running "$name"; do
      [ "$SECONDS" -lt "$deadline" ] || kill -KILL "$(<"$work/$name.pid")" || true
      sleep 0.1
    done
  done
}

# An agent leaves the volumes of unfinished Pods mounted.
remove_work() {
  # With an empty $work, every mount would match.
  : "${work:?}"
  findmnt --list --noheadings --output TARGET | awk -v prefix="$work/" 'index($0, prefix) == 1' | sort -r | xargs -r -d '\n' umount --lazy
  # Overlayfs creates directories without any permission.
  [ "$(id -u)" = 0 ] || chmod -R u+rwX "$work"
  rm -rf --one-file-system "$work"
}
