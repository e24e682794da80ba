#!/usr/bin/env bash
# Builds the debug binaries of a released commit into $RAFTSMAN_CACHE/released/COMMIT, unless they are there already.
#   released.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

commit=${1:?usage: released.sh COMMIT}
out="$RAFTSMAN_CACHE/released/$commit"
[ -d "$out" ] && exit 0
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
  echo "released.sh: commit $commit is not in this clone; run git fetch --unshallow" >&2
  exit 1
fi

mkdir -p "$RAFTSMAN_CACHE/released"
scratch=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/source" "$scratch/bin"
# -m gives the files today's time, so that cargo does not take another commit's output for up to date.
git archive "$commit" | tar -xm -C "$scratch/source"
# A target directory of its own, because the binaries have the same names as today's.
export CARGO_TARGET_DIR="$RAFTSMAN_CACHE/released/target"
(cd "$scratch/source" && CARGO_PROFILE_DEV_DEBUG=false cargo build --locked --workspace --bins)
find "$CARGO_TARGET_DIR/debug" -maxdepth 1 -type f -executable -name 'raftsman*' -exec cp {} "$scratch/bin" \;
mv "$scratch/bin" "$out"
