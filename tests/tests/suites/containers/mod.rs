//! Containers behave as under a kubelet: limits, processes, mounts and shutdown.
