#!/bin/bash
# Runs inside the guest of run.sh: starts a server and an agent from their units, and tests their containers' limits and devices.
set -euo pipefail
# shellcheck source=tests/vm/checks.sh
. /mnt/checks.sh
export KUBECONFIG=/root/pki/admin.kubeconfig

# The server's name resolves to 127.0.1.1, so the node has to take its address from the default route.
address=10.0.0.1
busybox ip address add "$address/32" dev lo
busybox ip route add default dev lo

cp /mnt/checkout/deploy/systemd/*.service /etc/systemd/system/
mkdir /etc/raftsman
make_image /srv/image
raftsman pki create --out /root/pki --server a=guest --node n1 >/dev/null
cp -r /root/pki/a /etc/raftsman/pki
cp /root/pki/node-n1.kubeconfig /etc/raftsman/
cat >/etc/raftsman/server.toml <<TOML
name = "a"
data-dir = "/var/lib/raftsman"
pki-dir = "/etc/raftsman/pki"
initial-cluster = ["a=https://guest:2380"]
initial-cluster-state = "new"
TOML
cat >/etc/raftsman/agent.toml <<TOML
node-name = "n1"
kubeconfig = "/etc/raftsman/node-n1.kubeconfig"
image-root = ["*=/srv/image"]
TOML
truncate -s 1M /root/denied /root/granted
denied=$(losetup --find --show /root/denied)
granted=$(losetup --find --show /root/granted)
mkdir /etc/cdi
cat >/etc/cdi/disk.yaml <<YAML
cdiVersion: 0.6.0
kind: example.com/disk
devices: [{name: a, containerEdits: {deviceNodes: [{path: /dev/granted, hostPath: $granted}]}}]
YAML
useradd --system raftsman
chown -R raftsman: /etc/raftsman
systemctl daemon-reload
systemctl start raftsman-server raftsman-agent
soon kubectl wait --for=condition=Ready node/n1

agent=$(systemctl show --property MainPID --value raftsman-agent)
expect "the agent's HOME" "$(tr '\0' '\n' <"/proc/$agent/environ" | sed -n 's/^HOME=//p')" /root
expect "the agent's OOM score" "$(cat "/proc/$agent/oom_score_adj")" -999
expect "the node's address" "$(kubectl get node n1 -o 'jsonpath={.status.addresses[0].address}')" "$address"

# Both processes are at the root of the container's cgroup namespace, and the memory limit covers them.
expect "the init process of job run" \
  "$(raftsman job run --image busybox --memory 64Mi -- cat /proc/1/comm /proc/1/cgroup /proc/self/cgroup /sys/fs/cgroup/memory.max | xargs)" \
  "raftsman-init 0::/ 0::/ 67108864"

kubectl create -f - <<YAML
apiVersion: v1
kind: Pod
metadata: {name: devices}
spec:
  volumes: [{name: disk, hostPath: {path: $denied}}]
  containers:
  - name: main
    image: busybox
    command: [sleep, "3600"]
    volumeMounts: [{name: disk, mountPath: /denied, readOnly: true}]
    resources: {limits: {example.com/disk: 1}}
YAML
write() { kubectl exec devices -- sh -c "exec 2>&1; echo x >$1 && echo allowed; true" | sed 's/.*Operation not permitted/refused/'; }
check_devices() { # WHEN
  soon kubectl exec devices -- true
  expect "a hostPath device $1" "$(write /denied)" refused
  expect "a CDI device $1" "$(write /dev/granted)" allowed
}
check_devices "in a new container"
systemctl daemon-reload
systemctl restart raftsman-agent
check_devices "after daemon-reload and a restart of the agent"

kubectl delete pod devices --now

RAFTSMAN_TEST_PKI=/root/pki /mnt/bin/deps/suites --color never containers::limits::
trap - EXIT
