#!/usr/bin/env bash
# Puts promtool, which tests the alert rules, into $RAFTSMAN_PEERS: the one on the PATH, or else Debian's.
# Debian's package is only unpacked, because installing it would start a Prometheus server.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

target="$RAFTSMAN_PEERS/promtool"
[ -x "$target" ] && exit 0
mkdir -p "$RAFTSMAN_PEERS"
if installed=$(command -v promtool); then
  ln -sf "$installed" "$target"
  exit 0
fi
command -v apt-get >/dev/null || { echo "needed: promtool on the PATH; it is part of Prometheus" >&2; exit 1; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
[ "$(id -u)" != 0 ] || chown _apt "$work"   # root's apt downloads as this user
cd "$work"
download() {
  # Since Debian 13, promtool has a package of its own.
  local package=prometheus
  if grep -q '^Filename:' <(apt-cache show promtool 2>/dev/null); then package=promtool; fi
  apt-get download -qq "$package"
}
echo "downloading promtool" >&2
if download || { [ "$(id -u)" = 0 ] && apt-get update -qq && download; }; then
  dpkg-deb --fsys-tarfile ./*.deb | tar -x ./usr/bin/promtool
else
  # Only root can update the system's package lists.
  "$OLDPWD/scripts/debian_package.sh" . promtool
fi
install usr/bin/promtool "$target.$$"
mv "$target.$$" "$target"
