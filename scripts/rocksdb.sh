#!/usr/bin/env bash
# Compiles RocksDB once (about 3 minutes on two cores) into $ROCKSDB_LIB_DIR, from the sources that the crate
# librocksdb-sys of Cargo.lock brings and with the macros that its build.rs sets. Does nothing where that is done already.
#   rocksdb.sh [--prebuilt]     --prebuilt takes conda-forge's build of that version instead, where it is available
#
# RocksDB's headers are large, so most of the time goes into reading them. We therefore compile a few files that each
# include many of RocksDB's.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

version=$(awk '$0 == "name = \"librocksdb-sys\"" { getline; gsub(/version = |"/, ""); print }' Cargo.lock)
[ -n "$version" ] || { echo "rocksdb.sh: Cargo.lock names no librocksdb-sys" >&2; exit 1; }

mkdir -p "$ROCKSDB_LIB_DIR"
exec 9>"$ROCKSDB_LIB_DIR/lock"
flock 9   # two checkouts on one machine build it once

stamp="$ROCKSDB_LIB_DIR/version"
stamped="$version $* $(cat scripts/rocksdb*.sh | sha256sum | cut -c1-16)"   # other flags make another library
if [ -f "$ROCKSDB_LIB_DIR/librocksdb.a" ] && [ "$(cat "$stamp" 2>/dev/null)" = "$stamped" ]; then
  exit 0
fi
if [ "${1:-}" = --prebuilt ] && scripts/rocksdb_prebuilt.sh "${version#*+}" "$ROCKSDB_LIB_DIR/librocksdb.a"; then
  echo "$stamped" >"$stamp"
  exit 0
fi
echo "compiling RocksDB (librocksdb-sys $version) once into $ROCKSDB_LIB_DIR; this takes about 3 minutes on two cores" >&2

crates=$(cargo metadata --locked --format-version 1 | grep -o '"manifest_path":"[^"]*"' | cut -d'"' -f4)
crate() { dirname "$(grep "/$1-[^/]*/Cargo.toml$" <<<"$crates")"; }
sources=$(crate librocksdb-sys)

# Each function has a section of its own, so that the linker leaves out those that nobody calls. -Os compiles faster
# than -O2, and Raftsman spends little time in RocksDB.
flags=(-std=c++20 -Os -w -fPIC -ffunction-sections -fdata-sections
  -include cstdint -I"$sources/rocksdb/include" -I"$sources/rocksdb" -I"$sources"
  -I"$(crate lz4-sys)/liblz4/lib" -DLZ4=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX
  -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT
  -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)
# No -msse4.2 or -mpclmul: RocksDB would use them without asking the CPU, and the executable is copied to other machines.

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# Nobody here calls what lies in these folders, so the linker does not look for it. RocksDB itself needs transactions/snapshot_checker.cc.
unused='^utilities/(backup|blob_db|cassandra|persistent_cache|transactions/[^s])'
grep -Ev "^util/build_version.cc$|$unused" "$sources/rocksdb_lib_sources.txt" | sed 's|.*|#include "&"|' | split -l 28 -d --additional-suffix=.cc - "$scratch/part"
cp "$sources/build_version.cc" "$scratch"
(cd "$scratch" && printf '%s\0' *.cc | xargs -0 -n 1 -P "$(nproc)" "${CXX:-clang++}" "${flags[@]}" -c)
ar crs "$ROCKSDB_LIB_DIR/librocksdb.a.new" "$scratch"/*.o
mv "$ROCKSDB_LIB_DIR/librocksdb.a.new" "$ROCKSDB_LIB_DIR/librocksdb.a"
echo "$stamped" >"$stamp"
