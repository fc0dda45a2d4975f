//! Checksums: those that bind stored bytes to their place, and those that S3 clients send.
//!
//! The first kind is a small tree over BLAKE3. [`block_hash`] covers 64 KiB of a shard together with
//! the write, shard and block number it belongs to; [`shard_root`] covers a shard's block hashes and
//! length; [`roots_hash`] covers the roots of all shards and stands in the index record. So bytes
//! that are right but in the wrong place fail like damaged ones. The bytes that are hashed are fixed
//! by `docs/internals/formats/checksums.md` and golden files.
//!
//! The second kind is in [`s3`]: what clients ask to be verified and want back.
//!
//! **Invariant:** pure functions of their arguments. Hashes are compared, never trusted because of
//! where they were read.

mod block;
mod error;
pub mod s3;

pub use block::{
    BLOCK, Hash, block_hash, block_hashes, n_blocks, roots_hash, shard_root, verify_blocks,
};
pub use error::Error;
