#!/usr/bin/env bash
# Packs the tree of stage.sh into a .deb that depends on this version of glibc.
#   deb.sh STAGE VERSION GLIBC DIR
set -euo pipefail
stage=${1:?usage: deb.sh STAGE VERSION GLIBC DIR} version=${2:?} glibc=${3:?} out=${4:?}
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

cp -r "$stage" "$root/usr"
move() { mkdir -p "$(dirname "$root/$2")" && mv "$root/usr/$1" "$root/$2"; }
move lib/systemd lib/systemd
move share/zsh/site-functions usr/share/zsh/vendor-completions
move share/raftsman/NetworkManager.conf usr/lib/NetworkManager/conf.d/raftsman.conf
move share/raftsman/needrestart.conf etc/needrestart/conf.d/raftsman.conf
cp "$root"/usr/share/doc/raftsman/{LICENSE,copyright}

install -D -t "$root/DEBIAN" "$(dirname "$0")"/../deploy/debian/*
find "$root/etc" -type f -printf '/etc/%P\n' >"$root/DEBIAN/conffiles"
# postinst runs again when AppArmor 4 arrives.
echo 'interest-noawait /etc/apparmor.d/abi' >"$root/DEBIAN/triggers"
architecture=$(dpkg --print-architecture)
cat >"$root/DEBIAN/control" <<EOF
Package: raftsman
Version: ${version/-/\~}-1
Architecture: $architecture
Section: admin
Priority: optional
Maintainer: The Raftsman authors
Installed-Size: $(find "$stage" -type f -printf '%s\n' | awk '{ kib += int($1 / 1024) + 1 } END { print kib }')
Depends: libc6 (>= $glibc), libgcc-s1, ca-certificates, nftables, passwd
Description: Runs Kubernetes Jobs and CronJobs without Kubernetes
 A distributed batch control plane in one executable: a Raft store, an API
 server for kubectl and gRPC, Job and CronJob controllers, a scheduler, and
 node agents that run containers.
EOF
# The file name has no ~, which GitHub would replace after the file has been summed.
dpkg-deb --root-owner-group -Zxz --build "$root" "$out/raftsman_$version-1_$architecture.deb" >/dev/null
