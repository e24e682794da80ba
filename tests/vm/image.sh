#!/usr/bin/env bash
# Builds a small Debian with systemd for boot.sh, unless DIR already has the one that this script describes.
#   image.sh DIR     writes root.ext4, vmlinuz and initrd.img into DIR
# The guest is the host's Debian release from the host's mirror, so binaries built on the host run in it.
set -euo pipefail
dir="${1:?the directory for the image}"

# shellcheck source=/dev/null
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
stamp="$release $(sha256sum <"$0")"
mkdir -p "$dir"
exec 9>"$dir/lock"
flock 9
[ "$(cat "$dir/stamp" 2>/dev/null)" != "$stamp" ] || exit 0

# shellcheck disable=SC2016 # apt expands it
find_mirror() { apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' "Codename: $release" 'Component: main' | sed -n 1p; }
[ -n "$(find_mirror)" ] || apt-get update -qq
mirror=$(find_mirror)
[ -n "$mirror" ] || { echo "image.sh: apt has no source for Debian $release" >&2; exit 1; }

root=$(mktemp -d "$dir/root.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"
echo "building a Debian $release guest in $dir; this happens once" >&2
# The host's apt options, such as a proxy, apply to the download too.
options=$(apt-config dump Acquire)
mmdebstrap --quiet --variant=essential --aptopt="$options" --dpkgopt='path-exclude=/usr/share/doc/*' \
  --dpkgopt='path-exclude=/usr/share/locale/*' \
  --include=linux-image-cloud-amd64,systemd-sysv,udev,mount,passwd,libstdc++6,busybox-static,ca-certificates \
  --include=nftables,iproute2,kmod,nfs-common,nfs-kernel-server \
  "$release" "$root" "deb $mirror $release main"

rm -rf "$root/etc/apt"
echo guest >"$root/etc/hostname"
: >"$root/etc/resolv.conf"
printf '127.0.0.1 localhost\n127.0.1.1 guest\n' >"$root/etc/hosts"
# boot.sh attaches the files under test as the second disk.
cat >"$root/etc/systemd/system/guest.service" <<'UNIT'
[Unit]
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate

[Service]
ExecStartPre=mount -o ro /dev/vdb /mnt
ExecStart=/mnt/guest.sh
StandardOutput=file:/dev/ttyS1
StandardError=inherit
UNIT

cp "$root"/boot/vmlinuz-* "$dir/vmlinuz"
cp "$root"/boot/initrd.img-* "$dir/initrd.img"
rm -f "$dir/root.ext4"
mkfs.ext4 -q -d "$root" "$dir/root.ext4" 4G
echo "$stamp" >"$dir/stamp"
