#!/usr/bin/env bash
# Runs `cargo test`, but fails first if any filter matches no test. Cargo alone passes when a test has been renamed.
#   cargo_test.sh CARGO_FLAG... -- [--TEST_FLAG...] FILTER...
set -euo pipefail

flags=()
while [ "${1:?usage: cargo_test.sh CARGO_FLAG... -- FILTER...}" != -- ]; do
  flags+=("$1")
  shift
done
shift

tests=$(cargo test --locked "${flags[@]}" -- --list | sed -n 's/: test$//p')
for filter; do
  if [[ $filter != -* && $tests != *"$filter"* ]]; then
    echo "cargo_test.sh: no test matches \"$filter\"; correct the filter" >&2
    exit 1
  fi
done
exec cargo test --locked "${flags[@]}" -- "$@"
