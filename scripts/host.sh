# shellcheck shell=bash
# Functions that inspect this machine, and change nothing. They run before anything is installed, so they use only essential programs.

# Tests put their own /etc, /proc and /sys below this directory.
host_root=${RAFTSMAN_HOST_ROOT:-}

is_root() { [ "$(id -u)" = 0 ]; }
has() { command -v "$1" >/dev/null || [ -x "$host_root/usr/sbin/$1" ]; }
has_library() { [ -f "$(cc -print-file-name="$1" 2>/dev/null)" ]; }
can_install() { is_root && has apt-get; }
is_at_least() { printf '%s\n' "$2" "$1" | sort --check=quiet --version-sort; } # VERSION MINIMUM
has_sysctl() { [ "$(cat "$host_root/proc/sys/${1//.//}" 2>/dev/null)" = "$2" ]; } # NAME VALUE
is_system() { grep -qsxE "(ID|VERSION_CODENAME)=$1" "$host_root/etc/os-release"; } # ID_OR_CODENAME

has_go() { # MINIMUM
  local version
  version=$(cd / && GOTOOLCHAIN=local go env GOVERSION 2>/dev/null) && is_at_least "${version#go}" "$1"
}

any_exists() { # PATH...
  local path
  for path; do [ ! -e "$path" ] || return 0; done
  return 1
}

# shellcheck disable=SC2016 # apt expands it.
apt_sources() { apt-get indextargets --format '$(REPO_URI)' 'Component: main' "$@"; }

# The Debian mirror that apt uses.
debian_mirror() {
  local release mirror
  if [ -n "${RAFTSMAN_DEBIAN_MIRROR:-}" ]; then echo "$RAFTSMAN_DEBIAN_MIRROR" && return; fi
  release=$(sed -n 's/^VERSION_CODENAME=//p' "$host_root/etc/os-release")
  mirror=$({
    apt_sources 'Label: Debian' "Codename: $release"
    # Before `apt-get update`, only the configuration is known. Other vendors' sources rarely have the second suite.
    apt_sources --no-release-info "Release: $release-updates"
    apt_sources --no-release-info "Release: $release"
  } | sed '/^cdrom:/d' | sed -n '1s,/*$,,p')
  case "$mirror" in
    "") echo "apt has no Debian mirror for $release; set RAFTSMAN_DEBIAN_MIRROR to the URL of one" >&2 && return 1 ;;
    # Cloud images have a list of mirrors, which only apt can read.
    mirror+file:*) grep -om1 '^http[^[:space:]]*' "${mirror#*:}" ;;
    *) echo "$mirror" ;;
  esac
}

# Prints nothing if Rust is recent enough.
rust_problem() { # CARGO_TOML
  local needed version found=none remedy="install it from https://rustup.rs"
  needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$1")
  if has cargo && version=$("${RUSTC:-rustc}" --version 2>/dev/null); then
    read -r _ found _ <<<"$version"
    if is_at_least "$found" "$needed"; then return; fi
  fi
  if has rustup; then
    remedy="run: rustup update stable && rustup override set stable"
  elif [ -x "$HOME/.cargo/bin/rustup" ]; then
    remedy="run: . ~/.cargo/env"
  elif [ -n "${SUDO_USER:-}" ]; then
    remedy+=" as root too, because sudo does not use $SUDO_USER's"
  fi
  echo "needed: Rust $needed or newer (found: $found); $remedy"
}

try_namespaces() {
  local flags=(--mount --pid --ipc --uts --fork --mount-proc)
  is_root || flags+=(--map-root-user)
  unshare "${flags[@]}" true
}

# The settings that would allow user namespaces.
namespace_sysctls() {
  if has_sysctl user.max_user_namespaces 0; then printf ' %s' user.max_user_namespaces=10000; fi
  if has_sysctl kernel.unprivileged_userns_clone 0; then printf ' %s' kernel.unprivileged_userns_clone=1; fi
  if has_sysctl kernel.apparmor_restrict_unprivileged_userns 1; then printf ' %s' kernel.apparmor_restrict_unprivileged_userns=0; fi
}

namespace_advice() {
  if is_root; then
    echo "grant CAP_SYS_ADMIN, or start this container with --privileged --cgroupns=host"
  elif [ -n "$(namespace_sysctls)" ]; then
    echo "run: sudo sysctl -w$(namespace_sysctls)"
  else
    echo "leave the chroot, start this container with --privileged, or run as root"
  fi
}

# Root's agent puts containers into cgroups. A rootless one does not.
can_create_cgroups() {
  local cgroups=$host_root/sys/fs/cgroup
  if [ ! -e "$cgroups/cgroup.controllers" ]; then
    [ -w "$cgroups/memory/tasks" ]
  elif [ -e "$cgroups/cgroup.type" ] && grep -q . "$cgroups/cgroup.procs"; then
    # A container's own cgroup cannot delegate controllers while it has processes.
    false
  else
    [ -w "$cgroups" ] && grep -qw memory "$cgroups/cgroup.controllers"
  fi
}

# Prints why containers cannot run here. It is the part of `raftsman doctor` that can be checked before the executable exists.
container_problems() {
  local error needed="needed: a host that can run containers"
  is_at_least "$(uname -r)" 5.12 || echo "$needed (Linux is $(uname -r)); upgrade to Linux 5.12 or newer"
  if has_sysctl vm.memfd_noexec 2; then echo "$needed (vm.memfd_noexec is 2); run: sudo sysctl -w vm.memfd_noexec=1"; fi
  if is_root && ! can_create_cgroups; then
    echo "$needed (no memory cgroup can be created); start this container with --privileged --cgroupns=host," \
      "boot with cgroup_enable=memory, or run as an ordinary user"
  fi
  if ! has unshare || error=$(try_namespaces 2>&1); then return; fi
  if is_root || [ "$(namespace_sysctls)" != " kernel.apparmor_restrict_unprivileged_userns=0" ]; then
    echo "$needed ($error); $(namespace_advice)"
  elif [ ! -f "$host_root/etc/apparmor.d/raftsman" ]; then
    # The profile allows namespaces to Raftsman, though not to `unshare`.
    echo "$needed (AppArmor restricts user namespaces);" \
      "run: sudo cp deploy/apparmor/raftsman /etc/apparmor.d && sudo apparmor_parser -r /etc/apparmor.d/raftsman"
  fi
}

# The links that start a service, socket or timer at boot.
enabled_services() {
  local link
  for link in "$host_root"/etc/systemd/system/*.{wants,requires}/* "$host_root"/etc/rc[2-5S].d/S*; do
    if [ -L "$link" ]; then echo "$link"; fi
  done | sort
}
