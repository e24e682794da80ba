#!/bin/bash
# Runs inside the guest of compose.sh.
set -euo pipefail
# shellcheck source=tests/vm/checks.sh
. /mnt/checks.sh
cd /mnt/checkout
export PATH=/mnt/bin:$PATH COMPOSE_FILE=$PWD/deploy/docker-compose.yml KUBECONFIG=/root/admin.kubeconfig
trap 'journalctl --no-pager --lines 10 --unit docker; docker compose logs --no-color --tail 20; echo "guest: failed"' EXIT

# Polling with Docker's client would take the emulated CPU from the daemons.
has_six_ready_lines() { [ "$(grep -l '"log":"ready' /var/lib/docker/containers/*/*-json.log | wc -l)" = 6 ]; }
has_three_nodes() { [ "$(raftsman node list | grep -cw Ready)" = 3 ]; }
has_no_pod_cgroups() { ! compgen -G '/sys/fs/cgroup/raftsman/*/'; }
run() { raftsman job run --image busybox --memory 64Mi --cpu 500m --name "$1" -- sh -c "$2"; } # NAME SCRIPT

limits() {
  scripts/compose.sh --progress quiet up --detach
  soon has_six_ready_lines
  echo "all daemons are ready"
  deploy/compose-host.sh credentials /root
  soon has_three_nodes
  echo "three nodes are Ready"
  expect "running containers" "$(docker ps --quiet --filter status=running | wc -l)" 6
  expect "a Job's limits" "$(run limits 'cd /sys/fs/cgroup; cat memory.max memory.swap.max cpu.max' | xargs)" "67108864 0 50000 100000"
  run hog 'dd if=/dev/zero of=/dev/null bs=200M count=1' || true
  expect "a Job above its memory limit" "$(raftsman job why hog | grep -o OOMKilled | uniq)" OOMKilled
  expect "the device filter" \
    "$(docker compose exec -T agent-1 raftsman doctor --role agent -o json | jq -r '.checks[] | select(.name == "device-filter").status')" ok
  soon has_no_pod_cgroups
  scripts/compose.sh --progress quiet down --volumes --timeout 1
}

demo() {
  scripts/demo_cluster.sh /mnt/bin/raftsman | tee /root/demo.log
  expect "the demo's runner" "$(grep -o 'with deploy/docker-compose.yml' /root/demo.log)" "with deploy/docker-compose.yml"
}

read -r parts </mnt/parts
if [ "$(systemd-detect-virt)" = kvm ]; then
  : "${parts:=limits demo}"
else
  : "${parts:=limits}"
  export RAFTSMAN_HEARTBEAT_INTERVAL=500ms
fi
mount --mkdir --bind /mnt/docker /var/lib/docker
systemctl start docker
expect "Docker's cgroups" "$(docker info --format 'v{{.CgroupVersion}} {{.CgroupDriver}}')" "v2 systemd"
for part in $parts; do
  "$part"
  echo "$part: passed"
done
passed
