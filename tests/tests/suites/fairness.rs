//! Per-caller fairness: one caller cannot use up what others need.
