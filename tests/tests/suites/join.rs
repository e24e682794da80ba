//! Starting and growing a cluster with `--init` and `--join`.
