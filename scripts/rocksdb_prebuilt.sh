#!/usr/bin/env bash
# Makes one static library of conda-forge's RocksDB and what it needs, for development builds. Needs micromamba, and the
# system's libsnappy.a, which conda-forge lacks. The crate lz4-sys provides LZ4.
#   rocksdb_prebuilt.sh VERSION ARCHIVE
#
# It is static so that the executable still runs in a container, in a virtual machine and as another user.
set -euo pipefail
version=${1:?the version of RocksDB} archive=${2:?the archive to write}

snappy=$(cc -print-file-name=libsnappy.a)
if ! command -v micromamba >/dev/null || [ ! -f "$snappy" ] || [ "$(uname -m)" != x86_64 ]; then exit 1; fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
micromamba create -q -y -p "$scratch/env" --override-channels -c conda-forge \
  "rocksdb=$version=*_default" zstd-static zlib libstdcxx-devel_linux-64 >&2
# Its libstdc++ is newer than Debian's. An ar script cannot name a file with a plus sign.
cp "$scratch"/env/lib/gcc/*/*/libstdc++.a "$scratch/libstdcxx.a"
cp "$snappy" "$scratch"/env/lib/lib{rocksdb,zstd,z}.a "$scratch"
(cd "$scratch" && { echo "create all"; printf 'addlib %s\n' lib*.a; echo save; } | ar -M)
mv "$scratch/all" "$archive"
