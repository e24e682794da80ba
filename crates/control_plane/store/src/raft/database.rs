//! RocksDB as both databases use it.

use std::io;
use std::path::Path;

use nix::errno::Errno;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DEFAULT_COLUMN_FAMILY_NAME, IteratorMode,
    LogLevel, Options, ReadOptions,
};

use crate::error::names_os_error;

/// Bytes of the cache for the data blocks of one database.
const BLOCK_CACHE_BYTES: usize = 8 << 20;

/// Bytes read ahead by a scan of a whole database.
const SCAN_READAHEAD_BYTES: usize = 2 << 20;

/// Options that both databases share. `write_buffer_bytes` bounds one memtable; a family has at most two.
pub fn options(write_buffer_bytes: usize) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    // A large table's index does not fit into a shard of the cache, and would be loaded again for each read.
    blocks.set_cache_index_and_filter_blocks(false);
    blocks.set_block_size(16 << 10);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    options.set_write_buffer_size(write_buffer_bytes);
    options.set_max_write_buffer_number(2);
    options.set_max_background_jobs(2);
    // What is on disk of all families is of the same moment.
    options.set_atomic_flush(true);
    options.set_max_open_files(128);
    // Objects are much alike, so a flush writes a fraction of their bytes. Then it delays the log's syncs less.
    options.set_compression_type(rocksdb::DBCompressionType::Lz4);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_paranoid_checks(true);
    options
}

/// Opens the database at `path`; `families` are its column families beside the default one. `fresh` says that nothing
/// was ever made durable in it: then one is made, also over what an interrupted first start left. Otherwise a lost file
/// must not look like a first start.
pub fn open(mut options: Options, path: &Path, families: &[&str], fresh: bool) -> Result<DB, rocksdb::Error> {
    options.create_if_missing(fresh);
    options.create_missing_column_families(fresh);
    let families = [&[DEFAULT_COLUMN_FAMILY_NAME], families].concat();
    let families = families.into_iter().map(|name| ColumnFamilyDescriptor::new(name, options.clone()));
    DB::open_cf_descriptors(&options, path, families)
}

/// The column family of that name.
pub fn family<'a>(db: &'a DB, name: &str) -> &'a ColumnFamily {
    db.cf_handle(name).expect("a database is opened with all its families")
}

/// Reads every block of every table of a family once, also of what is deleted, so that RocksDB compares each with its
/// checksum: damage is found at the start and not when a read or a compaction comes upon it.
pub fn scan(db: &DB, family: &ColumnFamily) -> Result<(), rocksdb::Error> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    #[expect(deprecated, reason = "the log deletes ranges, and their blocks are to be read, too")]
    options.set_ignore_range_deletions(true);
    options.set_readahead_size(SCAN_READAHEAD_BYTES);
    db.iterator_cf_opt(family, options, IteratorMode::Start).try_for_each(|item| item.map(|_| ()))
}

/// RocksDB's error as an `io::Error`, its text kept.
pub fn io_error(error: rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        _ if is_denied(&error) => io::ErrorKind::PermissionDenied,
        rocksdb::ErrorKind::Corruption => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error.into_string())
}

/// Whether opening failed because another process has the database open.
pub fn is_locked(error: &rocksdb::Error) -> bool {
    // It reports ENOLCK if this process has.
    error.kind() == rocksdb::ErrorKind::IOError && names_os_error(error.as_ref(), &[Errno::EAGAIN, Errno::ENOLCK])
}

/// Whether a file that must be there is not.
pub fn is_missing(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError && names_os_error(error.as_ref(), &[Errno::ENOENT])
}

/// Whether a file may not be opened. RocksDB reports that as corruption if the manifest names the file.
pub fn is_denied(error: &rocksdb::Error) -> bool {
    names_os_error(error.as_ref(), &[Errno::EACCES, Errno::EPERM])
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;

    use super::*;

    #[test]
    fn the_errors_of_the_real_library_are_told_apart() {
        let directory = tempfile::tempdir().unwrap();
        let open = || DB::open_default(directory.path());
        let kinds = || open().map(drop).map_err(|error| [is_locked, is_missing, is_denied].map(|is| is(&error)));
        let held = open().unwrap();
        assert_eq!(kinds(), Err([true, false, false]));
        drop(held);

        // The lock of an open file description conflicts like that of another process.
        let file = std::fs::File::create(directory.path().join("LOCK")).unwrap();
        let lock = libc::flock { l_type: libc::F_WRLCK as _, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
        fcntl(&file, FcntlArg::F_OFD_SETLK(&lock)).unwrap();
        assert_eq!(kinds(), Err([true, false, false]));
        drop(file);

        std::fs::write(directory.path().join("CURRENT"), "MANIFEST-999999\n").unwrap();
        assert_eq!(kinds(), Err([false, true, false]));
    }
}
