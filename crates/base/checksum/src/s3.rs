//! The checksums that S3 clients send and ask for: hashers that take a body piece by piece, their
//! texts in headers, and what a multipart object's checksum is made of.
//!
//! A text from a client is parsed to exactly the length its algorithm has. Digests are in the byte
//! order of the header: a CRC with its highest byte first.

mod algorithm;
mod combine;
mod composite;
#[cfg(target_arch = "x86_64")]
mod crc64_x86;
mod hasher;
mod md5;

pub use algorithm::{Algorithm, ChecksumType};
pub use combine::{combine_crc, combine_parts};
pub use composite::{composite, composite_text, parse_composite_text};
pub use hasher::Hasher;
pub use md5::{Md5, Md5Digest, multipart_etag};
