//! One scenario for each bug that the simulation has found or reproduced.

mod backdated_retry;
mod closed_watch;
mod deleted_root_cause;
mod fencing_without_shim;
mod full_disk_cause;
mod hung_archive;
mod interrupted_join;
mod late_bind;
mod stale_read;
