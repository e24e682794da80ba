#!/usr/bin/env bash
# Lays out what the packages install, as a tree for /usr/local.
#   stage.sh RAFTSMAN DIR
set -euo pipefail
raftsman=$(realpath "${1:?usage: stage.sh RAFTSMAN DIR}")
out=$(realpath --canonicalize-missing "${2:?usage: stage.sh RAFTSMAN DIR}")
cd "$(dirname "$0")/.."
umask 022

install -D "$raftsman" "$out/bin/raftsman"
install -D -m 644 -t "$out/lib/systemd/system" deploy/systemd/*.service
install -D -m 644 deploy/systemd/raftsman.sysusers "$out/lib/sysusers.d/raftsman.conf"
install -D -m 644 -t "$out/share/raftsman" deploy/systemd/*.toml deploy/host/*.conf
install -D -m 644 -t "$out/lib/systemd/network" deploy/host/*.network
install -D -m 644 -t "$out/share/raftsman/apparmor" deploy/apparmor/raftsman

mkdir -p "$out/share/man/man1"
"$raftsman" generate man "$out/share/man/man1"
gzip --no-name --force "$out"/share/man/man1/*.1
completion() { "$raftsman" completion "$1" | install -D -m 644 /dev/stdin "$out/share/$2"; }
completion bash bash-completion/completions/raftsman
completion zsh zsh/site-functions/_raftsman
completion fish fish/vendor_completions.d/raftsman.fish

# The same layout as in the repository, so that the manual's links work.
mkdir -p "$out/share/doc/raftsman"
cp -r --parents --no-preserve=mode ./*.md LICENSE NOTICE docs proto deploy/{apparmor,examples,host,systemd,grafana.json,prometheus.yml,alerts.yml,mixin-rules.yml,docker-compose*.yml} \
  "$out/share/doc/raftsman"
scripts/site.sh build "$out/share/doc/raftsman/html"
