#!/usr/bin/env bash
# Runs the tests that depend on the host in Debian 13, with cgroup v2, swap and systemd, from a root login session.
#   run.sh DIR [FILTER...]     DIR has raftsman and raftsman-runtime; the default filters are in filters.txt
# A filter selects among the suites and the agent's container tests, and must match. `units` selects units.sh.
# RAFTSMAN_SUITES and RAFTSMAN_CONTAINER_TESTS name built test binaries to use instead of cargo's.
set -euo pipefail
binaries=$(realpath "${1:?the directory with the executables}")
filters=("${@:2}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
[ ${#filters[@]} -gt 0 ] || mapfile -t filters < <(grep '^[a-z]' tests/vm/filters.txt)

build_test() { # NAME
  cargo test --locked --workspace --test "$1" --no-run --message-format=json-render-diagnostics |
    sed -n 's/.*"executable":"\([^"]*\/deps\/'"$1"'-[^"]*\)".*/\1/p'
}
suites=${RAFTSMAN_SUITES:-$(build_test suites)}
containers=${RAFTSMAN_CONTAINER_TESTS:-$(build_test containers)}

matching() { "$1" --list "$2" | sed -n 's/: test$//p'; } # BINARY FILTER
require_match() { # FILTER
  [ -n "$(matching "$suites" "$1")$(matching "$containers" "$1")" ] || { echo "run.sh: no test matches $1" >&2; exit 1; }
}

files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
mkdir -p "$files"/{bin/deps,checkout,selected}
touch "$files"/selected/{suites,containers}
for filter in "${filters[@]}"; do
  if [ "$filter" = units ]; then
    require_match containers::limits::
    touch "$files/selected/units"
  else
    require_match "$filter"
    matching "$suites" "$filter" >>"$files/selected/suites"
    matching "$containers" "$filter" >>"$files/selected/containers"
  fi
done

for name in raftsman raftsman-runtime; do strip -o "$files/bin/$name" "$binaries/$name"; done
strip -o "$files/bin/deps/suites" "$suites"
strip -o "$files/bin/deps/containers" "$containers"
cp "$RAFTSMAN_PEERS/kubectl" "$files/bin/"
cp tests/vm/{guest,checks}.sh "$files/"
# The tests read their fixtures at the path where they were compiled.
cp -r --parents deploy scripts tests/{fixtures,tests,vm} "$files/checkout/"
{ pwd -L; pwd -P; } | uniq >"$files/checkout-paths"
tests/vm/boot.sh "$files"
