//! Bulk data through io_uring: one ring and one thread for each drive.
//!
//! Callers put requests into a queue and, when the thread sleeps, write to an eventfd that the ring
//! reads; so the thread waits in one place, `io_uring_enter`, for new requests and for completions
//! alike. Every operation the kernel works on stands in a table that owns its buffer and holds its
//! file open until its completion was read.
//!
//! Files and buffers are deliberately not registered with the ring: the record of that decision
//! with its measurements is `docs/internals/adr/0007-plain-io-buffers.md`.

mod driver;
mod kernel_ring;
mod queue;
mod uring_io;

pub(crate) use kernel_ring::KernelRing;
pub use uring_io::UringIo;
