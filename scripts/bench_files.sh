#!/usr/bin/env bash
# Measures uploads, downloads and the run after an edit, three times each, with 2,000 files of 100 kB that do not compress.
# With SSH, a command that logs in to this machine, it also measures `tar | ssh`. Needs root and GNU time.
#   [SSH='ssh localhost'] bench_files.sh RAFTSMAN
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_files.sh RAFTSMAN}")
# shellcheck source=scripts/daemons.sh
. "$(dirname "$0")/daemons.sh"

start_dev "$raftsman" --image-root '*=/' --eviction-hard 'memory.available<10Mi'

quietly() {
  "$@" >"$work/output" 2>&1 </dev/null || { cat "$work/output" >&2; exit 1; }
}

measure() {
  sync
  quietly /usr/bin/time -a -o "$work/times" -f "$1: %e s, %M kB" "${@:2}"
}

for round in 1 2 3; do
  mkdir -p "$work/$round"/{project/input,there,back}
  cd "$work/$round/project"
  head -c 200000000 /dev/urandom | split -b 100000 -a 3 - input/
  measure upload "$raftsman" files upload .
  quietly "$raftsman" job run --name "copy-$round" --image any --upload . --collect out -- mv input out
  measure download "$raftsman" job download "copy-$round" ../results
  diff -r input ../results/out
  echo edit >>input/aaa
  measure 'run after an edit, to its end' "$raftsman" job run --image any --upload . -- true
  if [ -n "${SSH:-}" ]; then
    measure 'upload with tar and ssh' sh -c "tar c . | $SSH tar x -C $work/$round/there"
    measure 'download with tar and ssh' sh -c "$SSH tar c -C $work/$round/there . | tar x -C ../back"
  fi
done
sort "$work/times"
