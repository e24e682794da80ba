#!/usr/bin/env bash
# Runs a Docker engine for tests, at DIR/docker.sock. It needs root but no systemd, and shares no state with the host's engine.
#   dockerd.sh DIR    DIR must not be on overlayfs
# Its containers and published ports are reachable only in its network namespace: `nsenter --net --target "$(cat DIR/pid)"`.
# In the host's namespace, `--bridge none` would delete the other engine's docker0.
set -euo pipefail
directory=$(realpath -e "${1:?usage: dockerd.sh DIR}")
PATH=$PATH:/usr/sbin:/sbin
echo '{}' >"$directory/daemon.json"
# With this, dockerd loads no AppArmor profile into the host's kernel, and needs no apparmor_parser.
export container=raftsman-tests

# The mounts hide the host's containerd and plugins, so that dockerd starts its own containerd.
# shellcheck disable=SC2016 # The inner shell expands these.
exec "$(dirname "$0")/netns.sh" unshare --mount --propagation slave bash -euc '
  for state in /run/docker /run/containerd; do
    mkdir -p "$state"
    mount -t tmpfs -o mode=700 tmpfs "$state"
  done
  exec dockerd "$@"' dockerd.sh \
  --config-file "$directory/daemon.json" --data-root "$directory/data" --exec-root /run/docker --pidfile "$directory/pid" \
  --host "unix://$directory/docker.sock" --exec-opt native.cgroupdriver=cgroupfs \
  --bridge none --iptables=false --ip6tables=false --ip-forward=false --ip-masq=false
