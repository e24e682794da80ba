#!/bin/bash
# Runs inside the guest of nfs.sh: inline nfs volumes, an nfs PersistentVolume, a shared class, and a server that hangs.
set -euo pipefail
# shellcheck source=tests/vm/checks.sh
. /mnt/checks.sh
export KUBECONFIG=/root/server/admin.kubeconfig
ln -s /mnt/bin/kubectl /mnt/bin/raftsman /usr/local/bin/
make_image /srv/image

node=10.0.0.1
nas=10.0.0.2
ip address add "$node/32" dev lo
ip address add "$nas/32" dev lo
ip route add default dev lo
mkdir -p /export/{plain,database,shared} /srv/shared /etc/raftsman
chown 26:26 /export/database
chmod 700 /export/database
echo '/export *(rw,no_root_squash,no_subtree_check)' >/etc/exports
printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >>/etc/nfs.conf
systemctl start nfs-server
mount -t nfs "$nas:/export/shared" /srv/shared
touch /srv/shared/.raftsman-shared-root

systemd-run --quiet --unit raftsman-server raftsman server --init --pod-network=false --data-dir /root/server \
  --advertise-address "$node"
soon kubectl get namespace default
cat >/etc/raftsman/agent.toml <<TOML
node-name = "n1"
join = "https://$node:6443"
token = "$(raftsman join-token create)"
image-root = ["*=/srv/image"]
TOML
cp /mnt/raftsman-agent.service /etc/systemd/system/
systemctl daemon-reload
systemctl start raftsman-agent
soon kubectl wait --for=condition=Ready node/n1

pod() { # NAME SOURCE SCRIPT
  kubectl create -f - <<YAML
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext: {fsGroup: 2000}
  volumes: [{name: data, $2}]
  containers: [{name: main, image: busybox, command: [sh, -ec, "$3"], volumeMounts: [{name: data, mountPath: /data}]}]
YAML
}
reaches() { soon kubectl wait --for=jsonpath=.status.phase="$2" "pod/$1"; }
output() { reaches "$1" Succeeded && kubectl logs "$1"; }
has_event() { grep -q "$2" <(kubectl events --for "pod/$1"); }
has_no_mounts() { ! grep -q raftsman-agent/agent/mounts /proc/mounts; }

kubectl create -f - <<YAML
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: database}
  spec:
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteMany]
    mountOptions: [nfsvers=3, nolock]
    nfs: {server: $nas, path: /export/database}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: database}
  spec: {storageClassName: "", accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: nas}, provisioner: raftsman.io/shared, parameters: {path: /srv/shared}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: shared}
  spec: {storageClassName: nas, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
YAML
plain="nfs: {server: $nas, path: /export/plain"
pod inline "$plain}" 'echo kept >/data/file'
pod static 'persistentVolumeClaim: {claimName: database}' 'stat -c %a:%u:%g /data; grep /data /proc/mounts | grep -o ,vers=3'
pod shared 'persistentVolumeClaim: {claimName: shared}' 'echo shared >/data/file'
pod absent "nfs: {server: $nas, path: /absent}" 'exit 0'
reaches inline Succeeded
expect "the file on the server" "$(cat /export/plain/file)" kept
pod reader "$plain, readOnly: true}" 'touch /data/new 2>/dev/null || cat /data/file'
expect "a read-only volume" "$(output reader)" kept
expect "owner, mode and options of a PersistentVolume" "$(output static | xargs)" "700:26:26 ,vers=3"
reaches shared Succeeded
expect "the file in the shared class" "$(cat /export/shared/pvc-*/data/file)" shared
soon has_event absent 'cannot mount'
kubectl delete pod absent
soon has_no_mounts

echo "the server hangs"
pod running "$plain}" 'sleep 3600'
reaches running Running
nft "add table ip outage; add chain ip outage input { type filter hook input priority 0; }"
nft add rule ip outage input ip daddr "$nas" drop
pod waiting 'persistentVolumeClaim: {claimName: shared}' 'cat /data/file'
pod unreachable "$plain}" 'cat /data/file'
soon has_event unreachable FailedMount
kubectl delete pod running --wait=false
systemctl restart raftsman-agent
expect "the agent's stop" "$(journalctl --unit raftsman-agent | grep -c 'timed out' || true)" 0
pod other 'emptyDir: {}' 'echo runs'
expect "another Pod" "$(output other)" runs
kubectl wait --for=delete pod/running --timeout=300s
expect "the deleted Pod's file" "$(cat /export/plain/file)" kept

echo "the server is back"
nft delete table ip outage
expect "a Pod that waited for the shared class" "$(output waiting)" shared
expect "a Pod that waited for its mount" "$(output unreachable)" kept
kubectl delete pods,pvc --all
soon has_no_mounts
is_reclaimed() { [ "$(ls /export/shared)" = "" ]; }
soon is_reclaimed
passed
