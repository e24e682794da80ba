#!/usr/bin/env bash
# Installs packages with apt, and neither starts nor enables their services. Debian would start Docker, PostgreSQL, and a registry that
# listens on every address. Services that were enabled before stay as they are.
#   apt_install.sh PACKAGE...
set -euo pipefail
# shellcheck source=scripts/host.sh
. "$(dirname "$0")/host.sh"
export PATH="$PATH:/usr/sbin:/sbin" DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

policy="$host_root/usr/sbin/policy-rc.d"

install() { RAFTSMAN_INSTALLING=1 apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=600 "$@" 9<&-; }

finish() {
  local link name
  if grep -qs RAFTSMAN_INSTALLING "$policy"; then rm "$policy"; fi
  comm -13 <(echo "$enabled") <(enabled_services) | while read -r link; do
    name=${link##*/}
    if [[ $link == */rc?.d/* ]]; then
      mv "$link" "${link%/*}/K${name#S}"
      continue
    fi
    rm "$link"
    echo "$name is not enabled; to use it, run: systemctl enable --now $name"
    # The machine's own policy may have let it start.
    if [ -e "$policy" ] && [ -d "$host_root/run/systemd/system" ]; then systemctl stop "$name" || true; fi
  done
}

# A concurrent run would remove this one's policy.
exec 9<"$host_root/etc"
flock 9
enabled=$(enabled_services)
trap finish EXIT
if [ ! -e "$policy" ]; then
  # It affects only this installation, even if it is left behind.
  # shellcheck disable=SC2016
  printf '#!/bin/sh\n[ -z "$RAFTSMAN_INSTALLING" ] || exit 101\n' >"$policy"
  chmod 755 "$policy"
fi

echo "installing $*"
# One broken source of another vendor fails the update, although the packages are available.
apt-get update -qq || echo "apt-get update failed; trying with the package lists that are there"
# This one replaces busybox, which most systems have, and provides the same. Nothing else may remove a package.
if [[ " $* " == *" busybox-static "* ]]; then install busybox-static; fi
install --no-remove "$@"
