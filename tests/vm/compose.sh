#!/usr/bin/env bash
# Runs the Compose cluster in Debian 13, with cgroup v2 and that release's Docker and Compose.
#   compose.sh DIR [limits] [demo]     DIR has raftsman
# `limits` starts the cluster and tests Jobs with limits. `demo` runs scripts/demo_cluster.sh. The default is both with KVM, and
# otherwise only `limits`, because the demo takes very long on an emulated CPU.
set -euo pipefail
binaries=$(realpath "${1:?the directory with the executable}")
shift
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
# shellcheck source=scripts/host.sh
. scripts/host.sh
# shellcheck source=scripts/daemons.sh
. scripts/daemons.sh
for part; do
  [[ $part =~ ^(limits|demo)$ ]] || { echo "compose.sh: $part is neither limits nor demo" >&2; exit 2; }
done
can_install || fail "building the guest needs root on Debian"
scripts/needs.sh programs dockerd docker ip

# The guest can pull nothing, and would take minutes to build or load the image. So it gets the storage of a temporary engine.
build_image() (
  export DOCKER_HOST=unix://$work/docker.sock
  unset DOCKER_CONTEXT
  DOCKER_DRIVER=overlay2 scripts/dockerd.sh "$work" >"$work/dockerd.log" 2>&1 &
  engine=$!
  trap 'kill "$engine"; wait' EXIT
  (retry 120 "the Docker engine" docker ps --quiet) || fail "$(tail "$work/dockerd.log")"
  scripts/images.sh --no-pull "$files/bin/raftsman"
)

make_work :
files=$work/files
mkdir -p "$files"/{bin,checkout,docker}
strip -o "$files/bin/raftsman" "$binaries/raftsman"
build_image
mv "$work"/data/{image,overlay2} "$files/docker/"
cp "$(scripts/grpcurl.sh)" "$files/bin/"
cp -r deploy scripts "$files/checkout/"
cp tests/vm/checks.sh "$files/"
cp tests/vm/compose-guest.sh "$files/guest.sh"
echo "$*" >"$files/parts"
tests/vm/boot.sh "$files"
