//! How space comes back.
//!
//! A sealed segment is surveyed: its directory says what lies in it, the map says what of it is
//! still needed. Dead extents are punched, whole ones only. When little is left, the rest is copied
//! forward and the segment is released: removed, or used again under another incarnation. A copy is
//! durable before the map points to it, and the map is durable before the segment goes. One step at
//! a time, so that maintenance can pause between steps.
//!
//! Nothing is given back on the word of the map alone: what is dead is dead by a durable tombstone
//! or a later durable attempt, or was never finished, and the byte count of what is live in a
//! segment, kept with the rows themselves, must be zero before it goes.

mod compact;
mod punch;
mod purge;
mod release;
mod state;
mod survey;

pub(crate) use state::ReclaimState;
