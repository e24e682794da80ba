#!/bin/bash
# Runs inside the guest of run.sh: the tests that /mnt/selected names. It continues after a failure.
set -euo pipefail
# shellcheck source=tests/vm/checks.sh
. /mnt/checks.sh
# /tmp is a tmpfs, whose files would count as their container's memory.
export TMPDIR=/var/tmp RAFTSMAN_BIN=/usr/local/bin RAFTSMAN_PEERS=/usr/local/bin RAFTSMAN_TEST_SLOWDOWN=2 RUST_TEST_THREADS=1

in_login_session() { # COMMAND...
  runuser --login root --whitelist-environment "$(compgen -e | paste -sd,)" --command "${*@Q}"
}

modprobe loop
mkswap --quiet /dev/vdc
swapon /dev/vdc
expect "the cgroup file system" "$(stat --file-system --format %T /sys/fs/cgroup)" cgroup2fs
expect "swap" "$(swapon --show=NAME --noheadings)" /dev/vdc
expect "init" "$(cat /proc/1/comm)" systemd
expect "mount propagation" "$(findmnt --noheadings --output PROPAGATION /)" shared
systemctl start systemd-logind systemd-resolved
expect "a session's slice" "$(in_login_session cut -d/ -f3 /proc/self/cgroup)" user-0.slice

ln -s /mnt/bin/kubectl /usr/local/bin/
cp /mnt/bin/raftsman /usr/local/bin/
while read -r path; do mount --mkdir --bind /mnt/checkout "$path"; done </mnt/checkout-paths

failed=()
if [ -e /mnt/selected/units ]; then
  /mnt/checkout/tests/vm/units.sh || failed+=(units)
  systemctl stop raftsman-agent raftsman-server
fi
for binary in containers suites; do
  mapfile -t names <"/mnt/selected/$binary"
  [ ${#names[@]} -gt 0 ] || continue
  in_login_session "/mnt/bin/deps/$binary" --color never --nocapture --exact "${names[@]}" || failed+=("$binary")
done
expect "what failed" "${failed[*]:-nothing}" nothing
passed
