#!/usr/bin/env bash
# Builds the wheels, installs the client as users do, and runs COMMAND with those environments in RAFTSMAN_INSTALLED.
# With WHEEL set, it tests that file and builds no wheel.
#   run.sh COMMAND...
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
cache="$RAFTSMAN_CACHE/clients"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export PIP_DISABLE_PIP_VERSION_CHECK=1

scripts/python.sh
[ -x "$cache/tools/bin/pip" ] || python3 -m venv "$cache/tools"
"$cache/tools/bin/pip" install --quiet --no-compile maturin==1.17.2 ziglang==0.17.1

# A repository with the uncommitted changes too. Only changed files get a new time in the copy, so Cargo reuses the rest.
mkdir "$work/source"
git ls-files -z --cached --others --exclude-standard | rsync -a --from0 --files-from=- --ignore-missing-args . "$work/source"
rsync -rlp --checksum --delete "$work/source/" "$cache/tree"
git -C "$work/source" init --quiet
git -C "$work/source" add --all --force
git -C "$work/source" -c user.name=test -c user.email=test@example.com commit --quiet --no-gpg-sign --message Source

(
  export PATH="$cache/tools/bin:$PATH:$RAFTSMAN_CACHE/python/bin" CARGO_TARGET_DIR="$cache/target"
  if [ -z "${WHEEL:-}" ]; then
    time "$cache/tree/scripts/wheel.sh" "$work/linux"
    "$cache/tree/tests/clients/macos.sh" "$cache" "$work/macos"
    WHEEL=$(echo "$work"/linux/*.whl)
  fi
  wc -c "$WHEEL"
  tests/clients/smoke.sh "$WHEEL"
  # Pods run the system's Python, and the executor needs the same version on both sides.
  for name in wheel git; do /usr/bin/python3 -m venv "$work/$name"; done
  "$work/wheel/bin/pip" install --quiet "$WHEEL"
  "$work/git/bin/pip" install --quiet --no-cache-dir "git+file://$work/source"
)
RAFTSMAN_INSTALLED="$work/wheel:$work/git" "$@"
