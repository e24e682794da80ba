//! Container logs are complete, or say that they are not.
