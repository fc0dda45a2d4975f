//! The public interface: bootstrap, restart, crash, what is told to proposers and readers.
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "helpers of a test binary"
)]

mod adding;
mod beginning;
mod bootstrap;
mod crash;
mod floor;
mod freshness;
mod guard;
mod proposals;
mod restart;
mod support;
