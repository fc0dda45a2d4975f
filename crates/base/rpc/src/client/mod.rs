//! Calling other nodes.

mod address_book;
mod connection;
mod lane;
pub(crate) mod limits;
mod link;
mod mux;
mod outflow;
mod peers;
mod previous_release;
mod pulse;
mod reads;
mod shard_links;
mod streams;
mod unbuffered;

pub use lane::Lane;
pub use outflow::{Destination, Outflow};
pub use peers::Peers;
pub(crate) use pulse::Pulse;
pub use reads::{Expected, Fetch};
