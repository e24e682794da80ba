#!/usr/bin/env bash
# Runs a Go that is recent enough for tests/peers. Since 1.21, Go downloads a newer toolchain by itself. Without even that, Debian 13's
# is unpacked into $RAFTSMAN_CACHE first.
#   go.sh ARGUMENT...
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=scripts/env.sh
. "$scripts/env.sh"
# shellcheck source=scripts/host.sh
. "$scripts/host.sh"

TOOLCHAIN=go1.27.3
DEBIAN_GO=1.24
own="$RAFTSMAN_CACHE/go"

unpack() {
  flock 9
  [ ! -d "$own/debian" ] || return 0
  "$scripts/debian_package.sh" "$own/debian.new" "golang-$DEBIAN_GO-go" "golang-$DEBIAN_GO-src"
  mv "$own/debian.new" "$own/debian"
}

if has_go "$(sed -n 's/^go //p' "$scripts/../tests/peers/go.mod")"; then exec go "$@"; fi

if ! has_go 1.21; then
  if is_system debian; then
    mkdir -p "$own"
    unpack 9>"$own/lock"
    unset GOROOT
    PATH="$own/debian/usr/lib/go-$DEBIAN_GO/bin:$PATH"
  else
    "$scripts/needs.sh" programs go
    has_go 1.21 || { echo "needed: Go 1.21 or newer on the PATH" >&2; exit 1; }
  fi
fi
# Without -modcacherw, `rm -r` could not remove the cache.
export GOTOOLCHAIN=$TOOLCHAIN GOPATH="$own/path" GOCACHE="$own/build" GOFLAGS="${GOFLAGS:-} -modcacherw"
exec go "$@"
