#!/usr/bin/env bash
# Checks the dependencies against deny.toml. Installs cargo-deny if it is not on the PATH.
# Advisories are skipped if their database cannot be fetched, unless RAFTSMAN_REQUIRE_ADVISORIES is set.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

version=0.19.0
prefix="$RAFTSMAN_CACHE/cargo-deny-$version"
PATH="$PATH:$prefix/bin"
if ! command -v cargo-deny >/dev/null; then
  if command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "cargo-deny=$version"
  else
    cargo install --locked --root "$prefix" "cargo-deny@$version"
  fi
fi

cargo-deny --locked --workspace check licenses sources bans
if timeout 120 cargo-deny fetch db; then
  cargo-deny --locked --workspace check --disable-fetch advisories
else
  echo "advisories were NOT checked: cannot fetch the RustSec database" >&2
  [ -z "${RAFTSMAN_REQUIRE_ADVISORIES:-}" ]
fi
