//! Version gating.
