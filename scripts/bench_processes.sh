#!/usr/bin/env bash
# Runs bench_processes.py in a network namespace, because the listeners of Slurm and HyperQueue are not bound to loopback. Needs root
# and Debian. Slurm's packages are unpacked into the cache and not installed, so no daemon starts.
#   bench_processes.sh RAFTSMAN [OPTION...]    --help lists the options
set -euo pipefail
raftsman=$(realpath "${1:?usage: bench_processes.sh RAFTSMAN [OPTION...]}")
shift
cd "$(dirname "$0")/.."
. scripts/env.sh

venv="$RAFTSMAN_CACHE/hyperqueue"
pin=hyperqueue==0.27.0
if [ "$(cat "$venv/pin" 2>/dev/null)" != "$pin" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check "$pin"
  echo "$pin" >"$venv/pin"
fi

command -v crun >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends crun; }

slurm="$RAFTSMAN_CACHE/slurm"
if [ ! -d "$slurm" ]; then
  wanted=(slurmctld slurmd slurm-client slurm-wlm-basic-plugins)
  apt-get update -qq
  mapfile -t missing < <(apt-get install --simulate --no-install-recommends "${wanted[@]}" | awk '/^Inst / {print $2}')
  rm -rf "$slurm.new"
  mkdir -p "$slurm.new/packages"
  (cd "$slurm.new/packages" && apt-get download -qq -o APT::Sandbox::User=root "${wanted[@]}" "${missing[@]}")
  for package in "$slurm.new"/packages/*.deb; do dpkg --extract "$package" "$slurm.new"; done
  rm -r "$slurm.new/packages"
  mv "$slurm.new" "$slurm"
fi

exec scripts/netns.sh "$venv/bin/python" scripts/bench_processes.py "$raftsman" --slurm "$slurm" "$@"
