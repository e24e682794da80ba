//! RBAC with the real executable and real clients.
