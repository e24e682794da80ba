//! What glibc 2.34, the oldest that the executable supports, lacks.

/// `std::random_device` of the statically linked libstdc++ calls this, which glibc has only from 2.36.
// SAFETY: the signature and the behaviour are those of the C function.
#[unsafe(no_mangle)]
extern "C" fn arc4random() -> u32 {
    rand::random()
}
