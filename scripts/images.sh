#!/usr/bin/env bash
# Packs a built executable into the image that deploy/docker-compose.yml runs.
#   images.sh [--no-pull] RAFTSMAN [TAG]     TAG is `raftsman` by default
# The base is debian:RELEASE-slim, for the oldest release that can run the executable. If that cannot be pulled, debootstrap
# builds raftsman-base:RELEASE, whose files are kept in $RAFTSMAN_CACHE/docker.
set -euo pipefail
pull=true
if [ "${1:-}" = --no-pull ]; then pull=false; shift; fi
raftsman=$(realpath -e "${1:?usage: images.sh [--no-pull] RAFTSMAN [TAG]}")
tag=${2:-raftsman}
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
# shellcheck source=scripts/host.sh
. scripts/host.sh
release=$(scripts/debian_release.sh "$raftsman")
packages=ca-certificates,nftables,perl,libmath-bigint-gmp-perl
# Debian's docker.io has no other builder without docker-buildx.
export DOCKER_BUILDKIT=0

fail() { echo "images.sh: $*" >&2; exit 1; }
has_image() { docker image inspect "$1" >/dev/null 2>&1; }

bootstrap() ( # FILE
  is_root || fail "debian:$release-slim is missing; pull it, or run this as root to build a base with debootstrap"
  PATH=$PATH:/usr/sbin:/sbin
  scripts/needs.sh programs debootstrap
  # Not in /tmp, which is often mounted nodev.
  scratch=$(mktemp -d "$1.XXXXXX")
  trap 'rm -rf --one-file-system "$scratch"' EXIT
  echo "building a base image of Debian $release with debootstrap, once, into $1" >&2
  mirror=${RAFTSMAN_DEBIAN_MIRROR:-}
  if is_system debian; then mirror=$(debian_mirror); fi
  umask 022
  debootstrap --variant=minbase --include="$packages" "$release" "$scratch/root" ${mirror:+"$mirror"} >"$scratch/log" 2>&1 ||
    fail "debootstrap failed: $(tail -n 5 "$scratch/log")"
  rm -rf "$scratch"/root/var/cache/apt/archives/*.deb "$scratch"/root/var/lib/apt/lists/*
  tar -C "$scratch/root" --one-file-system -cf "$scratch/tar" .
  mv "$scratch/tar" "$1"
)

import_base() ( # TAG
  file="$RAFTSMAN_CACHE/docker/$release-$packages.tar"
  mkdir -p "$(dirname "$file")"
  exec 9>"$file.lock"
  flock 9
  [ -f "$file" ] || bootstrap "$file"
  docker import "$file" "$1" >/dev/null
)

base=debian:$release-slim
bootstrapped=raftsman-base:$release
if ! has_image "$base"; then
  if has_image "$bootstrapped"; then
    base=$bootstrapped
  elif ! { $pull && timeout 120 docker pull --quiet "$base"; }; then
    base=$bootstrapped
    import_base "$base"
  fi
fi

context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
# Without what only a debugger reads: the image is a tenth of the size.
strip --strip-debug -o "$context/raftsman" "$raftsman" 2>/dev/null || cp "$raftsman" "$context/raftsman"
output=$(docker build --force-rm --tag "$tag" --file deploy/Dockerfile --build-arg "BASE=$base" --target packed "$context" 2>&1) ||
  fail "docker build failed: $output"
docker run --rm --network none "$tag" --version ||
  fail "the executable does not run on $base; compile inside instead: docker build -t $tag -f deploy/Dockerfile ."
echo "made the image $tag from $base" >&2
