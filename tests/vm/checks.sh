# shellcheck shell=bash
# What the scripts that run inside the guest share.
export PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root
trap 'journalctl --no-pager --lines 60 --unit "raftsman-*" || true; echo "guest: failed"' EXIT

expect() { # WHAT ACTUAL EXPECTED
  [ "$2" = "$3" ] || { echo "$1 is '$2', expected '$3'"; exit 1; }
  echo "$1: $2"
}

soon() { # COMMAND...
  for _ in {1..150}; do "$@" >/dev/null 2>&1 && return; sleep 2; done
  echo "still fails: $*"
  exit 1
}

# An image's root file system, for --image-root.
make_image() { # DIR
  mkdir -p "$1/bin"
  cp /bin/busybox "$1/bin/"
  chroot "$1" /bin/busybox --install -s /bin
}

passed() {
  trap - EXIT
  echo "guest: passed"
}
