#!/usr/bin/env bash
# Boots Debian 13 with systemd in QEMU, which mounts a copy of DIR at /mnt and runs its guest.sh. That script passes by printing
# "guest: passed".
#   boot.sh DIR
# Needs root on Debian 12 or 13 for x86-64. Without a working KVM the CPU is emulated. The guest has no network card. Its third disk is empty, for swap.
set -euo pipefail
files=$(realpath "${1:?the directory with guest.sh}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
image="$RAFTSMAN_CACHE/vm"
timeout_s=5400

fail() { echo "boot.sh: $*" >&2; exit 1; }
if [ "$(id -u)" != 0 ] || [ "$(uname -m)" != x86_64 ] || ! command -v apt-get >/dev/null; then
  fail "building the guest needs root on Debian for x86-64"
fi
scripts/needs.sh programs qemu-system-x86_64 mmdebstrap mkfs.ext4
tests/vm/image.sh "$image"

work=$(mktemp -d "$image/run.XXXXXX")
trap 'rm -rf "$work"' EXIT
mkfs.ext4 -q -d "$files" "$work/files.ext4" 4G >/dev/null
truncate -s 1G "$work/swap"

# Nested KVM may create a guest that it cannot run, and QEMU then pauses for ever. This kernel has no root, so it panics and exits.
if timeout 30 qemu-system-x86_64 -accel kvm -cpu host -m 512M -nodefaults -display none -no-reboot \
  -kernel "$image/vmlinuz" -append panic=-1 </dev/null >/dev/null 2>&1; then
  cpu=(-accel kvm -cpu host -smp 2)
else
  # The guest's clock counts one nanosecond per instruction, so leases and timeouts hold however slow or busy the host is.
  # On newer CPU models, programs copy memory with instructions that are slow to emulate.
  cpu=(-accel tcg -icount shift=0 -cpu Westmere)
fi

echo "booting the guest with ${cpu[*]}" >&2
# The first serial port is the kernel's console, the second guest.sh's output. snapshot=on leaves the cached image unchanged.
timeout --foreground "$timeout_s" qemu-system-x86_64 "${cpu[@]}" -m 4G -nodefaults -display none -no-reboot -nic none \
  -kernel "$image/vmlinuz" -initrd "$image/initrd.img" \
  -append 'root=/dev/vda rw console=ttyS0 quiet panic=-1 mitigations=off norandmaps init_on_alloc=0 cryptomgr.notests systemd.unit=guest.service' \
  -drive "file=$image/root.ext4,format=raw,if=virtio,snapshot=on" \
  -drive "file=$work/files.ext4,format=raw,if=virtio,cache=unsafe" \
  -drive "file=$work/swap,format=raw,if=virtio,cache=unsafe" \
  -serial "file:$image/console.log" -serial stdio </dev/null | tee "$work/output" ||
  fail "the guest did not power off within $timeout_s s, or qemu failed; its console is in $image/console.log"
grep -q '^guest: passed' "$work/output" || fail "the tests did not pass; the guest's console is in $image/console.log"
