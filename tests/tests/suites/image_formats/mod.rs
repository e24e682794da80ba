//! Images and registries as they occur in practice.
