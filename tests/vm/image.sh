#!/usr/bin/env bash
# Builds a small Debian 13 with systemd for boot.sh, unless DIR already has the one that this script describes.
#   image.sh DIR     writes root.ext4, vmlinuz and initrd.img into DIR
# The packages come from the host's mirror. Binaries built on Debian 12 or 13 run in the guest.
set -euo pipefail
dir="${1:?the directory for the image}"
# shellcheck source=scripts/host.sh
. "$(dirname "$0")/../../scripts/host.sh"

release=trixie
packages=(
  linux-image-cloud-amd64 systemd-sysv udev kmod mount passwd libstdc++6 busybox-static ca-certificates nftables iproute2
  # What stock hosts have: login sessions, a stub resolver, AppArmor, and stricter sysctls than the kernel's.
  dbus libpam-systemd systemd-resolved apparmor linux-sysctl-defaults
  # For run.sh, nfs.sh and compose.sh.
  procps e2fsprogs python3 skopeo docker-registry
  nfs-common nfs-kernel-server
  docker.io docker-cli docker-compose jq curl binutils
)
stamp=$(sha256sum <"$0")
mkdir -p "$dir"
exec 9>"$dir/lock"
flock 9
[ "$(cat "$dir/stamp" 2>/dev/null)" != "$stamp" ] || exit 0

mirror=$(debian_mirror)
root=$(mktemp -d "$dir/root.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"
echo "building a Debian $release guest in $dir; this happens once" >&2
# The host's apt options, such as a proxy, apply to the download too.
options=$(apt-config dump Acquire)
mmdebstrap --quiet --variant=essential --aptopt="$options" --dpkgopt='path-exclude=/usr/share/doc/*' \
  --dpkgopt='path-exclude=/usr/share/locale/*' --include="${packages[*]}" \
  "$release" "$root" "deb $mirror $release main"

rm -rf "$root/etc/apt"
echo guest >"$root/etc/hostname"
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
# Compiling the profiles of absent programs would slow down every boot. Docker loads its own.
ln -s /dev/null "$root/etc/systemd/system/apparmor.service"
printf '127.0.0.1 localhost\n127.0.1.1 guest\n' >"$root/etc/hosts"
# boot.sh attaches the files under test as the second disk.
cat >"$root/etc/systemd/system/guest.service" <<'UNIT'
[Unit]
Wants=basic.target
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate

[Service]
ExecStartPre=mount /dev/vdb /mnt
ExecStart=/mnt/guest.sh
StandardOutput=file:/dev/ttyS1
StandardError=inherit
UNIT

cp "$root"/boot/vmlinuz-* "$dir/vmlinuz"
cp "$root"/boot/initrd.img-* "$dir/initrd.img"
rm -f "$dir/root.ext4"
mkfs.ext4 -q -E lazy_itable_init=0 -d "$root" "$dir/root.ext4" 16G >/dev/null
echo "$stamp" >"$dir/stamp"
