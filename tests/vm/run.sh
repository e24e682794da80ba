#!/usr/bin/env bash
# Runs the container limit and confinement tests on cgroup v2 with swap, in an emulated Debian that starts Raftsman from deploy/systemd.
#   run.sh DIR     DIR has raftsman
# RAFTSMAN_SUITES names a built test binary to use instead of cargo's.
set -euo pipefail
binaries=$(realpath "${1:?the directory with the executable}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

suites=${RAFTSMAN_SUITES:-$(cargo test --locked --workspace --test suites --no-run --message-format=json-render-diagnostics |
  sed -n 's/.*"executable":"\([^"]*\/suites-[^"]*\)".*/\1/p')}
[ -x "$suites" ] || { echo "run.sh: found no test binary" >&2; exit 1; }

files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
mkdir "$files/bin"
strip -o "$files/bin/raftsman" "$binaries/raftsman"
strip -o "$files/suites" "$suites"
cp "$RAFTSMAN_PEERS/kubectl" "$files/bin/"
cp tests/vm/{guest,checks}.sh deploy/systemd/*.service "$files/"
tests/vm/boot.sh "$files"
