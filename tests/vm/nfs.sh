#!/usr/bin/env bash
# Tests NFS volumes against a kernel NFS server, in an emulated Debian.
#   nfs.sh DIR     DIR has raftsman
set -euo pipefail
binaries=$(realpath "${1:?the directory with the executable}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
mkdir "$files/bin"
strip -o "$files/bin/raftsman" "$binaries/raftsman"
cp "$RAFTSMAN_PEERS/kubectl" "$files/bin/"
cp tests/vm/checks.sh deploy/systemd/raftsman-agent.service "$files/"
cp tests/vm/nfs-guest.sh "$files/guest.sh"
tests/vm/boot.sh "$files"
