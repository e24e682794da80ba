//! The allocator of all memory; RocksDB uses it too.
//!
//! Many small messages live for a moment only. For these jemalloc takes a third less CPU time than glibc's allocator, measured over the
//! whole life of a Pod. It gives back what a burst of work has needed, so afterwards the process is a quarter smaller than with mimalloc.

use std::ffi::{c_char, c_int, c_void};
use std::ptr::null_mut;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc reads its settings here: one arena for each processor, not four, and free memory goes back to the system after a second,
/// also when nobody asks for any.
// SAFETY: nothing else has this name, and it ends with the NUL byte that jemalloc looks for.
#[unsafe(export_name = "malloc_conf")]
pub static SETTINGS: &[u8; 76] = b"narenas_ratio:1,dirty_decay_ms:1000,muzzy_decay_ms:0,background_thread:true\0";

unsafe extern "C" {
    fn mallctl(name: *const c_char, old: *mut c_void, old_size: *mut usize, new: *mut c_void, new_size: usize)
    -> c_int;
}

/// The bytes of live allocations. `None` if jemalloc was built without statistics.
pub fn allocated() -> Option<u64> {
    let (mut epoch, mut bytes, mut size) = (1_u64, 0_usize, size_of::<usize>());
    // SAFETY: the pointers are to local values of the types that jemalloc documents for these names.
    let is_read = unsafe {
        // Writing the epoch refreshes the statistics.
        mallctl(c"epoch".as_ptr(), null_mut(), null_mut(), (&raw mut epoch).cast(), size_of::<u64>()) == 0
            && mallctl(c"stats.allocated".as_ptr(), (&raw mut bytes).cast(), &raw mut size, null_mut(), 0) == 0
    };
    is_read.then_some(bytes as u64)
}
