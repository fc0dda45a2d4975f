//! Calling other nodes.

mod address_book;
mod connection;
pub(crate) mod limits;
mod link;
mod mux;
mod outflow;
mod peers;
mod pool;
mod pulse;
mod route;
mod streams;

pub use outflow::Outflow;
pub use peers::Peers;
pub(crate) use pulse::Pulse;
pub use route::{Lane, Route};
