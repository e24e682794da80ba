#!/usr/bin/env bash
# Fails unless an executable needs only libgcc and glibc, at most in the given version. Prints the version that it needs.
#   portable.sh FILE [GLIBC]
set -euo pipefail
file=${1:?usage: portable.sh FILE [GLIBC]} oldest=${2:-}
headers=$(objdump --private-headers "$file")

others=$(awk '$1 == "NEEDED" && $2 !~ /^(libc|libm|libgcc_s|ld-linux[-a-z0-9_]*)\.so/ { print $2 }' <<<"$headers")
if [ -n "$others" ]; then
  echo "$file needs ${others//$'\n'/ }; install the static libraries that docs/operations/install.md names, and build again" >&2
  exit 1
fi
newest=$(grep -o 'GLIBC_[0-9][0-9.]*' <<<"${headers/GLIBC_ABI_DT_RELR/GLIBC_2.36}" | cut -d_ -f2 | sort --version-sort | tail -n 1)
if ! printf '%s\n' "$newest" "${oldest:-$newest}" | sort --version-sort --check=quiet; then
  echo "$file needs glibc $newest, but must run with $oldest; build it on Debian 12, such as in the image rust:bookworm" >&2
  exit 1
fi
echo "$newest"
