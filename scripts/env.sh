# Source this before using cargo by hand: `. scripts/env.sh`. make does it by itself.
#
# RocksDB is compiled once by scripts/rocksdb.sh and linked from there into every profile.
export RAFTSMAN_CACHE="${RAFTSMAN_CACHE:-$HOME/.cache/raftsman}"
export ROCKSDB_LIB_DIR="${ROCKSDB_LIB_DIR:-$RAFTSMAN_CACHE/rocksdb}"
export ROCKSDB_STATIC=1
# The system's static jemalloc saves compiling one. Without it, the crate compiles its own.
if [ -f "$(cc -print-file-name=libjemalloc_pic.a)" ]; then
  export JEMALLOC_OVERRIDE="$(cc -print-file-name=libjemalloc_pic.a)"
fi
export RAFTSMAN_PEERS="${RAFTSMAN_PEERS:-$RAFTSMAN_CACHE/peers}"
