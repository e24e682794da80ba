//! Functions that the executable provides in place of the C and C++ libraries. It supports glibc from 2.34.

/// `std::random_device` of the statically linked libstdc++ calls this, which glibc has only from 2.36.
// SAFETY: the signature and the behaviour are those of the C function.
#[unsafe(no_mangle)]
extern "C" fn arc4random() -> u32 {
    rand::random()
}

/// RocksDB takes its IDs from `std::random_device`, which would use a CPU instruction. With this, all randomness of the process
/// comes from `getrandom`, so that a simulation can replay it.
// SAFETY: the signature is that of `std::random_device::_M_getval`.
#[unsafe(export_name = "__wrap__ZNSt13random_device9_M_getvalEv")]
extern "C" fn random_device(_this: *mut std::ffi::c_void) -> u32 {
    rand::random()
}
