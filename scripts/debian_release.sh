#!/usr/bin/env bash
# Prints the oldest Debian release whose glibc and libstdc++ have the symbol versions that an executable needs.
#   debian_release.sh FILE
set -euo pipefail
# shellcheck source=scripts/host.sh
. "$(dirname "$0")/host.sh"
needed=$(LC_ALL=C objdump --private-headers "${1:?usage: debian_release.sh FILE}" | awk '/^Version References/, 0 { print $4 }')

fits() { # GLIBC GLIBCXX CXXABI
  local version newest
  for version in ${needed/GLIBC_ABI_DT_RELR/GLIBC_2.36}; do
    case $version in
      GLIBC_ABI_*) return 1 ;;
      GLIBC_[0-9]*) newest=$1 ;;
      GLIBCXX_[0-9]*) newest=$2 ;;
      CXXABI_[0-9]*) newest=$3 ;;
      *) continue ;;
    esac
    is_at_least "$newest" "${version#*_}" || return
  done
}

if fits 2.36 3.4.30 1.3.13; then
  echo bookworm
elif fits 2.41 3.4.33 1.3.15; then
  echo trixie
else
  echo sid
fi
