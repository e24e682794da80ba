//! What ports have in common: how they listen and are called, certificates, the count of RPCs, and messages that
//! stay encoded.

pub mod handshake;
pub mod line;
pub mod listener;
pub mod reload;
pub mod rpc;
pub mod sni;
pub mod tls;

pub use line::Line;
pub use rpc::Rpcs;
