#!/usr/bin/env bash
# Runs Docker Compose 2.15 or newer: the plugin, a standalone one, or else Debian 13's, which it unpacks into $RAFTSMAN_CACHE.
#   compose.sh ARGUMENT...
set -euo pipefail
# shellcheck source=scripts/host.sh
. "$(dirname "$0")/host.sh"
# The first version with the `cgroup` key.
MINIMUM=2.15
cache=${RAFTSMAN_CACHE:-$HOME/.cache/raftsman}/compose

is_recent() { # COMMAND...
  local version
  version=$("$@" version --short 2>/dev/null </dev/null) || return
  [[ $version =~ ^v?([0-9]+\.[0-9]+) ]] && is_at_least "${BASH_REMATCH[1]}" "$MINIMUM"
}

# Debian 12 packages only Compose 1.29.
unpack() (
  echo "installing Docker Compose into $cache"
  mkdir -p "$cache" && scratch=$(mktemp -d -p "$cache") || exit
  trap 'rm -rf "$scratch"' EXIT
  "$(dirname "$0")/debian_package.sh" "$scratch" docker-compose &&
    mv "$scratch/usr/libexec/docker/cli-plugins/docker-compose" "$cache/docker-compose"
)

if is_recent docker compose; then exec docker compose "$@"; fi
for standalone in docker-compose "$cache/docker-compose"; do
  if is_recent "$standalone"; then exec "$standalone" "$@"; fi
done

advice="see https://docs.docker.com/compose/install/linux/"
if is_system ubuntu; then
  advice="install it with: sudo apt-get install docker-compose-v2"
elif is_system debian; then
  if unpack >&2 </dev/null && is_recent "$cache/docker-compose"; then exec "$cache/docker-compose" "$@"; fi
  is_system bookworm || advice="install it with: sudo apt-get install docker-compose"
elif is_system fedora; then
  advice="install it with: sudo dnf install docker-compose"
fi
echo "compose.sh: Docker Compose $MINIMUM or newer is needed; $advice" >&2
echo "If your engine is from Docker's own repository, the package is docker-compose-plugin." >&2
exit 1
