//! Calls between nodes as the crates above make them, over real sockets.
#![allow(unreachable_pub, clippy::unwrap_used, reason = "helpers of a test binary")]

mod away;
mod bodies;
mod framed_reads;
mod framed_writes;
mod given_up;
mod multiplexed;
mod strangers;
mod support;
