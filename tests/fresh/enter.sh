#!/usr/bin/env bash
# Makes a directory the root of this mount namespace, and runs a command in its checkout, with the environment of a new login. A chroot
# would allow no user namespace.
#   unshare --mount enter.sh ROOT ACCOUNT COMMAND...
set -euo pipefail
root=$1 account=$2
shift 2
if [ /proc/self/ns/mnt -ef "/proc/$PPID/ns/mnt" ]; then
  echo "enter.sh: run it through \`unshare --mount\`" >&2
  exit 2
fi

mount --bind "$root" "$root"
mount --bind -o ro "$(rustc --print sysroot)" "$root/opt/rust"
mount -t proc proc "$root/proc"
mount --rbind /sys "$root/sys"
mount --rbind /dev "$root/dev"
mount -t tmpfs -o nosuid,nodev tmpfs "$root/dev/shm"
mount -t tmpfs -o nosuid,nodev,mode=755 tmpfs "$root/run"
mkdir -m 1777 "$root/run/lock"
# As systemd would.
if grep -qx VERSION_CODENAME=trixie "$root/usr/lib/os-release"; then mount -t tmpfs -o nosuid,nodev tmpfs "$root/tmp"; fi
cd "$root"
pivot_root . mnt
hash -r
umount --lazy /mnt
cd /srv/raftsman

variables=(LANG=C.UTF-8 "USER=$account" "HOME=$(getent passwd "$account" | cut -d: -f6)" PATH=/usr/local/bin:/usr/bin:/bin)
[ "$account" != root ] || variables+=(PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin)
for name in TERM {http,https,no}_proxy {HTTP,HTTPS,NO}_PROXY GOPROXY PIP_INDEX_URL; do
  [ -z "${!name:-}" ] || variables+=("$name=${!name}")
done
# pip and npm would not trust the host's own CAs.
variables+=({PIP_CERT,NODE_EXTRA_CA_CERTS}"=/etc/ssl/certs/ca-certificates.crt")
ulimit -Sn 1024
exec setpriv --reuid "$account" --regid "$account" --init-groups env -i "${variables[@]}" "$@"
