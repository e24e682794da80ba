#!/bin/bash
# Runs inside an emulated Debian: installs the .deb, follows the installation page, then upgrades and purges the package.
set -euo pipefail
# shellcheck source=tests/vm/checks.sh
. /mnt/checks.sh
cd /root
sudo() { "$@"; }
state() { systemctl is-active raftsman-server raftsman-agent | xargs || true; }

# The guest has no registry, so this directory replaces every image.
make_image /srv/image
systemctl set-environment 'RAFTSMAN_IMAGE_ROOT=*=/srv/image'
# The image has this library only for another test.
rm /usr/lib/*/libstdc++.so*
# Unlike a stock Debian, it leaves out the documentation of packages.
echo 'path-include=/usr/share/doc/*' >/etc/dpkg/dpkg.cfg.d/zz-documentation

SECONDS=0
dpkg --install /mnt/raftsman_*.deb
expect "the services after the installation" "$(state)" "inactive inactive"
# shellcheck source=/dev/null
. /mnt/documented.sh >output
echo "the first Job had finished $SECONDS s after the installation began"
expect "its output" "$(grep -x hello output || true)" hello
expect "the services" "$(state)" "active active"
expect "the server's user" "$(stat --format %U "/proc/$(systemctl show --property MainPID --value raftsman-server)")" raftsman
ls /usr/share/man/man1/raftsman{,-server,-agent,-job-run}.1.gz /usr/share/bash-completion/completions/raftsman
grep -q Raftsman /usr/share/doc/raftsman/html/index.html
grep -q 'Read the manual offline' /usr/share/doc/raftsman/docs/operations/install.md
expect "join tokens in the journal" "$(journalctl --no-pager | grep -cF -f <(cat /var/lib/raftsman/*.token | grep .) || true)" 0
raftsman doctor | tee report
grep -q /var/lib/raftsman-agent report

# A container and a changed setting survive an upgrade and the restarts after it.
raftsman job run --image busybox --name long --volume /srv/gate:/gate --detach -- \
  sh -c 'echo started; until [ -e /gate/open ]; do sleep 1; done; echo finished'
soon bash -c 'raftsman job logs long | grep started'
echo 'max-pods = 50' >>/etc/raftsman/agent.toml
dpkg --install /mnt/raftsman_*.deb
expect "the changed setting" "$(tail -n 1 /etc/raftsman/agent.toml)" 'max-pods = 50'
systemctl restart raftsman-server raftsman-agent
soon raftsman job run --image busybox -- true
touch /srv/gate/open
raftsman job watch long --timeout 5m
expect "the logs" "$(raftsman job logs long | xargs)" "started finished"

dpkg --purge raftsman
expect "the services after the purge" "$(state)" "inactive inactive"
ls -d /var/lib/raftsman/store /var/lib/raftsman/pki/cluster.key
[ ! -e /etc/raftsman ]
passed
