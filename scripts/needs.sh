#!/usr/bin/env bash
# Checks what a task needs of this machine. For root with apt, it installs the missing packages. Otherwise it prints everything that is
# missing, with one command that installs the packages, and fails.
#   needs.sh TASK...             the tasks are in `needs_of`
#   needs.sh programs NEED...    the needs are in `describe` and `advise`
#   needs.sh --missing ...       only prints the names of the missing needs
#   needs.sh --advise ...        never installs
set -euo pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=scripts/host.sh
. "$top/scripts/host.sh"

needs_of() { # TASK
  case "$1" in
    build) echo rust cc libstdc++ clang++ libclang libseccomp jemalloc snappy ca-certificates awk find flock ;;
    demo) needs_of build && echo unshare containers ;;
    demo-cluster)
      needs_of build && echo jq curl
      has grpcurl || has micromamba || echo go
      if [ "${DOCKER:-1}" = 0 ] || ! timeout 20 docker ps >/dev/null 2>&1; then
        needs_of demo
      elif can_install; then
        # images.sh needs it where no registry is reachable.
        echo debootstrap
      fi
      ;;
    # Without these, `make test` cannot start, or would fail. Root's tests do not expect a host that runs no containers.
    runner) echo python3 && if is_root; then needs_of demo; fi ;;
    test)
      echo venv namespaces go system-python perl-gmp tzdata netbase
      echo git curl jq openssl ps kill script unshare setpriv ip busybox
      if is_root; then echo nft iptables mkfs.ext4; fi
      ;;
    # tests/long.txt lists the tests that need more than those of `make test`.
    test-long)
      needs_of test && needs_of browser
      echo promtool strace musl-gcc skopeo
      # These need root, or their packages would start a service if the user installed them.
      if is_root; then needs_of images && echo dockerd compose docker-registry mpich postgres; fi
      ;;
    browser) echo chromium venv ;;
    python) echo venv ;;
    site | dist) echo venv flock ;;
    verify) echo rustfmt clippy shellcheck git venv ;;
    failover) echo ip nft curl ;;
    clients) echo rsync system-python system-venv ;;
    ecosystem) echo venv ip nft curl javac mvn npm ;;
    interactive) echo root venv ip nft rsync ssh sshd ;;
    images) echo docker debootstrap ;;
    *) echo "needs.sh: no task is named $1; see needs_of in this script" >&2 && return 2 ;;
  esac
}

# Prints the need's package for apt, and that for dnf. A dash means none.
describe() { # NEED
  case "$1" in
    curl | debootstrap | git | jq | mmdebstrap | npm | openssl | python3 | rsync | skopeo | strace | tzdata | ca-certificates) echo "$1 $1" ;;
    awk) echo gawk gawk ;;
    busybox) echo busybox-static busybox ;;
    cc) echo gcc gcc ;;
    # Ubuntu's is a snap, which needs a service and cannot read the tests' files.
    chromium) if is_system ubuntu; then echo - -; else echo chromium chromium; fi ;;
    clang++) echo clang clang ;;
    compose) echo docker-compose-v2 docker-compose ;;
    docker) if is_system debian && ! is_system bookworm; then echo docker-cli -; else echo docker.io docker-cli; fi ;;
    docker-registry) echo docker-registry - ;;
    dockerd) echo docker.io moby-engine ;;
    find) echo findutils findutils ;;
    flock | setpriv | unshare) echo util-linux util-linux ;;
    go) echo golang-go golang ;;
    ip) echo iproute2 iproute ;;
    iptables) echo iptables iptables-nft ;;
    javac) echo default-jdk-headless java-devel ;;
    jemalloc) echo libjemalloc-dev - ;;
    libclang) echo libclang-dev clang-devel ;;
    libseccomp) echo libseccomp-dev libseccomp-devel ;;
    libstdc++) echo g++ gcc-c++ ;;
    mkfs.ext4) echo e2fsprogs e2fsprogs ;;
    # Ubuntu 24.04's gives every process the rank 0, and Fedora's is not on the PATH.
    mpich) if is_system noble; then echo - -; else echo libmpich-dev -; fi ;;
    musl-gcc) echo musl-tools musl-gcc ;;
    mvn) echo maven maven ;;
    netbase) echo netbase setup ;;
    nft) echo nftables nftables ;;
    perl-gmp) echo libmath-bigint-gmp-perl perl-Math-BigInt-GMP,perl-bignum ;;
    postgres) echo postgresql postgresql-server ;;
    ps | kill) echo procps procps-ng ;;
    qemu-system-x86_64) echo qemu-system-x86 qemu-system-x86 ;;
    script) echo bsdutils /usr/bin/script ;;
    shellcheck) echo shellcheck ShellCheck ;;
    snappy) echo libsnappy-dev - ;;
    ssh) echo openssh-client openssh-clients ;;
    # Installing its package would start a service.
    sshd) echo - - ;;
    system-python) echo python3 python3 ;;
    venv | system-venv) echo python3-venv python3 ;;
    *) echo - - ;;
  esac
}

is_met() { # NEED
  case "$1" in
    root) is_root ;;
    rust) [ -z "$(rust_problem "$top/Cargo.toml")" ] ;;
    rustfmt) cargo fmt --version ;;
    clippy) cargo clippy --version ;;
    containers) [ -z "$(container_problems)" ] ;;
    namespaces) try_namespaces ;;
    # A dynamically linked one does not run in the tests' images.
    busybox) [ -x /bin/busybox ] && ! ldd /bin/busybox ;;
    ca-certificates) ! has apt-get || [ -s "$host_root/etc/ssl/certs/ca-certificates.crt" ] ;;
    chromium) [ -n "${CHROMIUM:-}" ] || { ! is_system ubuntu && { has chromium || has chromium-browser; }; } ;;
    # compose.sh, go.sh and promtool.sh unpack Debian's.
    compose) is_system debian || "$top/scripts/compose.sh" version ;;
    go) has_go 1.21 || is_system debian ;;
    promtool) has promtool || has apt-get ;;
    # Without apt, the crate compiles its own.
    jemalloc) ! has apt-get || has_library libjemalloc_pic.a ;;
    # Not the shell's own.
    kill) type -P kill ;;
    libclang) [ -n "${LIBCLANG_PATH:-}" ] || any_exists "$host_root"/usr/lib{,64,/*,/llvm*/lib}/libclang{,-[0-9]*}.so* ;;
    libseccomp) has_library libseccomp.so ;;
    libstdc++) has_library libstdc++.so ;;
    mpich) ! is_system noble && has_library libmpich.so ;;
    netbase) [ -f /etc/protocols ] ;;
    # Perl 5.36 fails in deploy/examples/pi.yaml without it.
    perl-gmp) perl -MMath::BigInt::GMP -Mbignum=bpi -e 1 ;;
    postgres) has initdb || any_exists "$host_root"/usr/lib/postgresql/*/bin/initdb ;;
    python3) python3 -c 'import json, unittest' ;;
    # Optional: only rocksdb_prebuilt.sh needs it.
    snappy) ! can_install || ! has micromamba || has_library libsnappy.a ;;
    sshd) [ -x /usr/sbin/sshd ] ;;
    system-python) [ -x /usr/bin/python3 ] ;;
    system-venv) /usr/bin/python3 -c 'import ensurepip' ;;
    tzdata) [ -f /usr/share/zoneinfo/UTC ] ;;
    venv) python3 -c 'import venv, ensurepip' ;;
    *) has "$1" ;;
  esac >/dev/null 2>&1
}

# What to do about a need that no package meets.
advise() { # NEED
  case "$1" in
    root) echo "needed: root" ;;
    rust) rust_problem "$top/Cargo.toml" ;;
    rustfmt | clippy) echo "needed: $1; run: rustup component add $1" ;;
    containers) container_problems ;;
    namespaces) echo "needed: permission to create namespaces; $(namespace_advice)" ;;
    chromium) echo "needed: Chromium or Chrome, not from a snap; set CHROMIUM to its path" ;;
    sshd) echo "needed: sshd; install openssh-server yourself, because that package starts a service" ;;
    *) echo "needed: $1; install it yourself, because no suitable package is known for this system" ;;
  esac
}

package_of() { # NEED
  local apt dnf
  read -r apt dnf <<<"$(describe "$1")"
  if has apt-get; then echo "$apt"; elif has dnf; then echo "${dnf//,/ }"; else echo -; fi
}

install_command() { # PACKAGE...
  local sudo="sudo "
  if is_root; then sudo=; fi
  if has apt-get; then
    echo "${sudo}apt-get update && ${sudo}apt-get install --no-install-recommends $*"
  else
    echo "${sudo}dnf install $*"
  fi
}

is_test() { [[ $1 == test || $1 == test-long ]]; } # TASKS

mode=install
case "${1:-}" in
  "") echo "usage: needs.sh [--missing|--advise] TASK... | programs NEED..." >&2 && exit 2 ;;
  --missing | --advise) mode=${1#--} && shift ;;
esac
if [ "$(uname -s)" != Linux ]; then
  echo "needed: Linux. On $(uname -s), only the client builds; install it with: pip install ." >&2
  exit 1
fi
if [ "$1" = programs ]; then
  needs=${*:2}
else
  needs=$(for task; do needs_of "$task" || exit; done)
fi

missing=() packages=() problems=()
for need in $needs; do
  if [[ " ${missing[*]} " == *" $need "* ]] || is_met "$need"; then continue; fi
  missing+=("$need")
  package=$(package_of "$need")
  if [ "$package" = - ]; then
    problems+=("$(advise "$need")")
  elif [[ " ${packages[*]} " != *" $package "* ]]; then
    packages+=("$package")
  fi
done
[ ${#missing[@]} -gt 0 ] || exit 0
if [ "$mode" = missing ]; then
  printf '%s\n' "${missing[@]}"
  exit 0
fi

# The tests go on without what cannot be installed. Every other task would fail, so it says so at once.
if [ "$mode" = install ] && can_install && { [ ${#problems[@]} = 0 ] || is_test "$*"; }; then
  [ ${#packages[@]} = 0 ] || "$top/scripts/apt_install.sh" "${packages[@]}" >&2
  # A program earlier on the PATH may hide an installed one.
  "$0" --advise "$@" || is_test "$*"
  exit
fi
[ ${#problems[@]} = 0 ] || printf '%s\n' "${problems[@]}" >&2
[ ${#packages[@]} = 0 ] || echo "needed: ${packages[*]}; install with: $(install_command "${packages[@]}")" >&2
[ "$mode" = install ] && is_test "$*"
