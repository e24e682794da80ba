#!/usr/bin/env bash
# Packs a built executable: a tarball, a .deb, the debug symbols if they are beside it, and SHA256SUMS.
#   dist.sh RAFTSMAN DIR
#   dist.sh --check DIR     reports what would prevent that, before anything is compiled
# The packages need the glibc that the executable needs. With MAX_GLIBC, a newer one than that is an error.
set -euo pipefail
raftsman=$(realpath -- "${1:?usage: dist.sh RAFTSMAN DIR}")
out=$(realpath --canonicalize-missing "${2:?usage: dist.sh RAFTSMAN DIR}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
umask 022

fail() { echo "dist.sh: $*" >&2; exit 1; }
for tool in objdump:binutils objcopy:binutils tar:tar gzip:gzip; do
  command -v "${tool%:*}" >/dev/null || fail "${tool%:*} is missing; install the package ${tool#*:}"
done
command -v dpkg-deb >/dev/null || echo "dist.sh: packing only the tarball; for the .deb, install the package dpkg" >&2
{ mkdir -p "$out" && [ -w "$out" ]; } || fail "cannot write to $out; remove it, or change its owner"
# Every file gets the commit's time, so that the same executable gives the same packages.
if [ -e .git ]; then
  SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)} || fail "Git cannot read this checkout; fix that, or set SOURCE_DATE_EPOCH"
elif [ -z "${SOURCE_DATE_EPOCH:-}" ]; then
  echo "dist.sh: this is not a Git checkout; set SOURCE_DATE_EPOCH to get reproducible packages" >&2
  SOURCE_DATE_EPOCH=$(date +%s)
fi
export SOURCE_DATE_EPOCH

if [ "$1" = --check ]; then
  for library in libstdc++ libseccomp libc; do
    [ -f "$(cc -print-file-name="$library.a")" ] ||
      fail "$library.a is missing; install g++ and libseccomp-dev, or on Fedora and RHEL, ${library/libc/glibc}-static"
  done
  own=$(getconf GNU_LIBC_VERSION) || fail "the packages can only be built on a system with glibc"
  printf '%s\n' "$own" 'glibc 2.36' | sort --version-sort --check=quiet ||
    echo "dist.sh: packages from this machine may need its $own; for older systems, build on Debian 12" >&2
  exit 0
fi

glibc=$(scripts/portable.sh "$raftsman" "${MAX_GLIBC:-}")
version=$("$raftsman" --version | cut -d' ' -f2)
name="raftsman-$version-$(uname -m)-linux"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
stage="$work/stage"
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
! command -v dpkg-deb >/dev/null || scripts/deb.sh "$stage" "$version" "$glibc" "$work/out"
(cd "$work/out" && sha256sum raftsman* >SHA256SUMS)

cp "$work"/out/* "$out"
sed "s|^[0-9a-f]*  |built $out/|" "$out/SHA256SUMS"
echo "These packages need glibc $glibc or newer."
