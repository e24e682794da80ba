#!/usr/bin/env bash
# Tests sign-in, refresh and revocation against a real Keycloak, which it installs from Maven Central into the cache.
#   run.sh DIR     DIR has raftsman
set -euo pipefail
binaries=$(realpath "${1:?the directory with the executable}")
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

version=26.4.7
sha256=aca60ab72ae4d67adc6b8fe7fca5e08d16a6bb5e4a4f2ebb54050e3f5503fd2b
cache="$RAFTSMAN_CACHE/keycloak"
home="$cache/keycloak-$version"

scripts/needs.sh ecosystem
scripts/needs.sh browser
scripts/peers.sh kubectl
scripts/console.sh install
if [ ! -e "$home/installed" ]; then
  mvn --quiet --batch-mode -Dmaven.repo.local="$cache/maven" -DoutputDirectory="$cache" \
    -Dartifact="org.keycloak:keycloak-quarkus-dist:$version:tar.gz" org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy
  archive="$cache/keycloak-quarkus-dist-$version.tar.gz"
  sha256sum --check --quiet <<<"$sha256  $archive"
  tar -xzf "$archive" -C "$cache"
  touch "$home/installed"
fi
KEYCLOAK="$home" RAFTSMAN="$binaries/raftsman" KUBECTL="$RAFTSMAN_PEERS/kubectl" scripts/console.sh run keycloak.test.ts
