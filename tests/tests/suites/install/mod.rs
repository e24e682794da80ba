//! The executable and its packages.
