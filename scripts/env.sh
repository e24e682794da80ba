# Source this before using cargo by hand: `. scripts/env.sh`. make does it by itself.
#
# scripts/rocksdb.sh provides RocksDB once. The Makefile names another directory for releases.
export RAFTSMAN_CACHE="${RAFTSMAN_CACHE:-$HOME/.cache/raftsman}"
export ROCKSDB_LIB_DIR="${ROCKSDB_LIB_DIR:-$RAFTSMAN_CACHE/rocksdb-dev}"
export ROCKSDB_STATIC=1
# The system's static jemalloc saves compiling one. Without it, the crate compiles its own.
if [ -f "$(cc -print-file-name=libjemalloc_pic.a)" ]; then
  export JEMALLOC_OVERRIDE="$(cc -print-file-name=libjemalloc_pic.a)"
fi
export RAFTSMAN_PEERS="${RAFTSMAN_PEERS:-$RAFTSMAN_CACHE/peers}"
export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$RAFTSMAN_CACHE/target}"
