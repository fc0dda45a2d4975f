//! Calling other nodes.

mod address_book;
mod connection;
pub(crate) mod limits;
mod link;
mod peers;
mod pool;
mod pulse;
mod route;

pub use peers::Peers;
pub use route::{Lane, Route};
