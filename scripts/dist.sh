#!/usr/bin/env bash
# Packs a built executable: a tarball, a .deb, the debug symbols if they are beside it, and SHA256SUMS.
#   dist.sh RAFTSMAN DIR
set -euo pipefail
raftsman=$(realpath "${1:?usage: dist.sh RAFTSMAN DIR}")
out=$(realpath --canonicalize-missing "${2:?usage: dist.sh RAFTSMAN DIR}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
umask 022

scripts/portable.sh "$raftsman"
cargo_deb=3.8.0
tools="$RAFTSMAN_CACHE/cargo-deb-$cargo_deb"
[ -x "$tools/bin/cargo-deb" ] || env -u CARGO_TARGET_DIR cargo install --locked --root "$tools" "cargo-deb@$cargo_deb"

version=$("$raftsman" --version | cut -d' ' -f2)
name="raftsman-$version-$(uname -m)-linux"
# Every file gets the commit's time, so that the same executable gives the same packages.
if [ -e .git ]; then
  SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
elif [ -z "${SOURCE_DATE_EPOCH:-}" ]; then
  echo "dist.sh: this is not a Git checkout; set SOURCE_DATE_EPOCH to get reproducible packages" >&2
  SOURCE_DATE_EPOCH=$(date +%s)
fi
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
stage="$work/release/stage"
scripts/stage.sh "$raftsman" "$stage"
cargo tree --locked --package raftsman --package shim --package runtime --edges normal,no-proc-macro --prefix none \
  --format '{p}: {l}' | grep -vF ' (/' | sed 's/ (\*)$//' | LC_ALL=C sort -u >"$stage/share/doc/raftsman/CRATES"

mkdir "$work/out"
pack() { # ARCHIVE DIRECTORY
  tar --create --directory "$2" --transform "flags=r;s|^\.|$name|" --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime="@$SOURCE_DATE_EPOCH" . | gzip -n >"$work/out/$1"
}
pack "$name.tar.gz" "$stage"
if [ -f "$raftsman.debug" ]; then
  install -D -m 644 "$raftsman.debug" "$work/debug/bin/raftsman.debug"
  pack "$name-debug.tar.gz" "$work/debug"
fi
CARGO_TARGET_DIR="$work" "$tools/bin/cargo-deb" --quiet --locked --package raftsman --no-build --no-strip --output "$work/out/" >/dev/null
# The Debian version of a pre-release contains a ~, which GitHub would replace in the file's name after it has been summed.
deb=$(basename "$work"/out/*.deb)
[[ $deb != *'~'* ]] || mv "$work/out/$deb" "$work/out/${deb//\~/-}"
(cd "$work/out" && sha256sum raftsman* >SHA256SUMS)

mkdir -p "$out"
cp "$work"/out/* "$out"
sed "s|^[0-9a-f]*  |built $out/|" "$out/SHA256SUMS"
