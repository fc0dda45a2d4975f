//! AWS Signature Version 4, for the S3, admin and catalog APIs and for data-file
//! URLs. Source: the AWS General Reference, "Signature Version 4 signing process".
//!
//! [`canonical`] builds what is signed, [`keys`] derives the key (and remembers it for the day),
//! [`verify`] checks header and presigned forms, [`sign`] makes them.

pub mod canonical;
pub mod keys;
pub mod sign;
pub mod verify;

pub use keys::{KeyCache, Scope};
pub use sign::{SignedHeaders, presign_query, sign_headers};
pub use verify::{Presigned, SignatureClaim, parse_claim, session_token};

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// How far a signing time may lie from ours, in seconds (S3).
pub const MAX_SKEW_S: u64 = 15 * 60;
/// Longest life of a presigned URL, in seconds (S3: seven days).
pub const MAX_PRESIGNED_S: u64 = 7 * 86_400;
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
