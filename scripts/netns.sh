#!/usr/bin/env bash
# Runs a command in a new network namespace that has one address and no way out, so that a Pod network changes nothing on this
# machine. Needs root.
#   netns.sh COMMAND [ARGUMENT...]
set -euo pipefail
[ "$(id -u)" = 0 ] || { echo "netns.sh: a network namespace needs root" >&2; exit 1; }
exec unshare --net bash -euc '
  ip link set lo up
  ip link add eth0 up type veth peer name peer0
  ip link set peer0 up
  ip address add 192.0.2.1/24 dev eth0
  ip route add default dev eth0
  exec "$@"' netns.sh "${@:?usage: netns.sh COMMAND [ARGUMENT...]}"
