//! Reed-Solomon coding, and the arithmetic that says which byte of an object lies in which cell.
//!
//! [`Codec`] turns data cells into parity cells and back; [`Layout`] maps byte ranges of an object to
//! ranges of shards, and lost ranges to the reads that rebuild them. Both are pure: bytes and numbers
//! in, bytes and numbers out. What they produce is on disk for ever, so it is fixed by
//! `docs/internals/formats/erasure.md` and golden files.
//!
//! The code is systematic over GF(2^8) with the polynomial 0x11D and the matrix of the crate
//! `reed-solomon-erasure`, which is its definition, its oracle in tests and the kernel on processors
//! without a better one. See [`Kernel`].
//!
//! **Invariant:** every kernel gives the same bytes. Never opens anything, never knows a drive, never
//! decides whether bytes are good: callers verify checksums before and after.

mod codec;
mod error;
mod field;
mod kernel;
mod layout;

pub use codec::Codec;
pub use error::Error;
pub use kernel::Kernel;
pub use layout::{BlockSpan, CellRead, CellSlice, Layout};
