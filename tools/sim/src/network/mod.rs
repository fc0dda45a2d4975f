//! Calls between nodes over turmoil's network: a datagram there, and one back.
//!
//! The bytes in them are those of the real calls. As with a real connection, a node first makes sure that the
//! other one is there: a call that fails at that was certainly not seen, one that gets no answer may have been.

mod peers;
mod wire;

pub(crate) use peers::SimulatedPeers;
