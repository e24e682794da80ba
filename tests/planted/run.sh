#!/usr/bin/env bash
# run.sh [PATCH...]: applies each planted bug to a copy of HEAD, and runs seeds until one fails that passes without the bug.
# A line "First seed: N" in a patch selects the kind of seeds. SIMULATOR=sim-decisions uses the decision simulator.
set -euo pipefail
[ $# -gt 0 ] || set -- "$(dirname "$0")"/*.patch
mapfile -t patches < <(realpath "$@")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

work="$RAFTSMAN_CACHE/planted"
seeds="${SEEDS:-300}"
simulator="${SIMULATOR:-sim-seeds}"
export CARGO_TARGET_DIR="$work/target" CARGO_INCREMENTAL=1
build() { cargo build --quiet --locked --workspace --profile sim --bin raftsman --bin sim-kernel --bin "$simulator"; }

git init --quiet "$work/source"
git -C "$work/source" fetch --quiet "$PWD" HEAD
cd "$work/source"
git reset --quiet --hard FETCH_HEAD
build
mkdir -p "$work/clean/deps"
(cd "$work/target/sim" && cp --parents raftsman sim-kernel "$simulator" deps/libsim_preload.so "$work/clean")

status=0
for patch in "${patches[@]}"; do
  name=$(basename "$patch" .patch)
  git reset --quiet --hard
  if ! { git apply "$patch" && build; }; then
    echo "$name: no longer applies or compiles"
    status=1
    continue
  fi
  first=$(sed -n 's/^First seed: //p' "$patch")
  "$work/target/sim/$simulator" run --from "${FROM:-${first:-1}}" --count "$seeds" --fail-fast >"$work/$name.log" || true
  seed=$(awk '$1 == "seed" && /FAILED/ { print $2 + 0 }' "$work/$name.log" | sort -n | head -1)
  if [ -z "$seed" ]; then
    echo "$name: NOT FOUND in $seeds seeds; see $work/$name.log"
    status=1
  elif grep -q -e "^seed $seed:.*) harness " -e "^seed $seed: FAILED crash " "$work/$name.log"; then
    echo "$name: seed $seed has crashed or hung; see $work/$name.log"
    status=1
  elif "$work/clean/$simulator" replay "$seed" --no-shrink >/dev/null; then
    echo "$name: found by $(grep "^seed $seed:" "$work/$name.log")"
  else
    echo "$name: seed $seed also fails without the bug"
    status=1
  fi
done
exit "$status"
