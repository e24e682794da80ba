//! Impersonation, access and token reviews, and service account tokens.
