#!/usr/bin/env bash
# Runs `make demo`, `make test` and `make test-long` in a minimal Debian that has only git, make and Rust. Needs root on Debian.
#   run.sh 12|13 root|user [COMMAND...]     COMMAND runs there instead, such as `bash`
# It tests the commit REVISION, by default HEAD. After a failure the system is kept, and the next run skips the tests that have passed.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh
# shellcheck source=scripts/host.sh
. scripts/host.sh

fail() { echo "run.sh: $*" >&2; exit 1; }
usage="usage: run.sh 12|13 root|user [COMMAND...]"
case "${1:-}" in
  12) release=bookworm ;;
  13) release=trixie ;;
  *) fail "$usage" ;;
esac
account=${2:-}
[[ $account == root || $account == user ]] || fail "$usage"
root="$RAFTSMAN_CACHE/fresh/$1-$account"
shift 2

enter() { unshare --mount tests/fresh/enter.sh "$root" "$@"; } # ACCOUNT COMMAND...
services() { host_root=$root enabled_services; }

create() {
  local mirror
  mirror=$(debian_mirror)
  rm -rf --one-file-system "$root"
  mkdir -p "$root"/{srv/raftsman,opt/rust,usr/local/share}
  # The host's way to the package registries applies here too.
  cp -rL /usr/local/share/ca-certificates "$root/usr/local/share/"
  echo "creating Debian $release in $root" >&2
  unshare --mount debootstrap --variant=minbase --include=git,make,ca-certificates "$release" "$root" "$mirror" >"$root.log" 2>&1 ||
    fail "debootstrap failed; see $root.log"
  apt-config dump Acquire::{http,https,Check-Valid-Until,Check-Date} >"$root/etc/apt/apt.conf.d/host"
  cp /etc/hosts "$root/etc/"
  ln -s /opt/rust/bin/{cargo,rustc} "$root/usr/local/bin/"
  enter root useradd --create-home user
  services >"$root/.services"
}

# Git rewrites only the files that changed, so that cargo's cache stays valid.
check_out() {
  local clone=(git -c "safe.directory=$root/srv/raftsman" -C "$root/srv/raftsman")
  "${clone[@]}" init --quiet
  "${clone[@]}" fetch --quiet --depth=1 "$PWD" "$(git rev-parse "${REVISION:-HEAD}")"
  "${clone[@]}" update-index -q --refresh || true
  "${clone[@]}" checkout --quiet --force FETCH_HEAD
  enter root chown -R "$account:" /srv/raftsman
}

# Runs make. If it stops before it compiles, and advises an ordinary user to install packages, does that and runs it again.
make_as_advised() {
  local advice
  if enter "$account" make "$@" 2>&1 | tee "$root.log"; then return; fi
  advice=$(sed -n 's/^needed: .*; install with: \(sudo .*\)/\1/p' "$root.log")
  if [ -z "$advice" ] || grep -qE '^ +(Compiling|Finished) ' "$root.log"; then return 1; fi
  echo "\$ $advice"
  enter root env DEBIAN_FRONTEND=noninteractive bash -c "${advice//sudo /}" <<<y && enter "$account" make "$@"
}

scripts/needs.sh programs root rust debootstrap
[ -f "$root/.services" ] || create
check_out
if [ $# -gt 0 ]; then
  enter "$account" "$@"
  exit
fi

# Root may leave nothing out.
strict=false
[ "$account" != root ] || strict=true
time make_as_advised demo || fail "make demo failed; the system is kept in $root"
for tier in test test-long; do
  time make_as_advised $tier RESUME=1 CI=$strict || fail "make $tier failed; run this again to repeat only what failed"
done
services | diff "$root/.services" - || fail "the enabled services have changed"
journal=$root$(enter "$account" printenv HOME)/.cache/raftsman/target/test-passed.txt
for test in scenarios/scenarios "step the simulation" "tests/suites store_kills::"; do
  grep -q "^$test" "$journal" || fail "$test was left out"
done
# The next run tests everything again.
rm "$journal"
[ "${KEEP:-0}" != 0 ] || rm -rf --one-file-system "$root" "$root.log"
echo "make demo and all tests pass on Debian $release for $account"
