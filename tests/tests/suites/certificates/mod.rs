//! Certificate renewal, recovery after expiry, CA rotation and adoption.
