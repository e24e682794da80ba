#!/usr/bin/env bash
# Boots an emulated Debian with systemd, which mounts a copy of DIR at /mnt and runs its guest.sh. That script passes by printing
# "guest: passed".
#   boot.sh DIR
# Needs root on Debian for x86-64. The guest has no network card. Its third disk is empty, for swap.
set -euo pipefail
files=$(realpath "${1:?the directory with guest.sh}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
image="$RAFTSMAN_CACHE/vm"
timeout_s=2400

fail() { echo "boot.sh: $*" >&2; exit 1; }
if [ "$(id -u)" != 0 ] || [ "$(uname -m)" != x86_64 ] || ! command -v apt-get >/dev/null; then
  fail "building the guest needs root on Debian for x86-64"
fi
missing=()
for need in qemu-system-x86_64:qemu-system-x86 mmdebstrap:mmdebstrap mkfs.ext4:e2fsprogs; do
  command -v "${need%:*}" >/dev/null || missing+=("${need#*:}")
done
if [ ${#missing[@]} -gt 0 ]; then
  echo "installing ${missing[*]}" >&2
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
fi
tests/vm/image.sh "$image"

work=$(mktemp -d "$image/run.XXXXXX")
trap 'rm -rf "$work"' EXIT
mkfs.ext4 -q -d "$files" "$work/files.ext4" 2G >/dev/null
truncate -s 1G "$work/swap"

echo "booting the guest" >&2
# The first serial port is the kernel's console, the second guest.sh's output. snapshot=on leaves the cached image unchanged.
timeout --foreground "$timeout_s" qemu-system-x86_64 -accel tcg -cpu max -smp 2 -m 2G -nodefaults -display none -no-reboot -nic none \
  -kernel "$image/vmlinuz" -initrd "$image/initrd.img" \
  -append 'root=/dev/vda rw console=ttyS0 quiet panic=-1 mitigations=off systemd.unit=guest.service' \
  -drive "file=$image/root.ext4,format=raw,if=virtio,snapshot=on" \
  -drive "file=$work/files.ext4,format=raw,if=virtio,readonly=on" \
  -drive "file=$work/swap,format=raw,if=virtio,cache=unsafe" \
  -serial "file:$image/console.log" -serial stdio </dev/null | tee "$work/output" ||
  fail "the guest did not power off within $timeout_s s, or qemu failed; its console is in $image/console.log"
grep -q '^guest: passed' "$work/output" || fail "the tests did not pass; the guest's console is in $image/console.log"
