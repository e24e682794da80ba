//! Manifests, kubeconfigs and configuration files as people write them.
