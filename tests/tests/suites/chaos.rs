//! A whole cluster under random user actions and faults.
