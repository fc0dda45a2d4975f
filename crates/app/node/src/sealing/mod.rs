//! The key that seals a store's secrets: its files on the drives, and its rotation. See `docs/internals/formats/secrets.md`.

mod files;
mod keys;
mod reseal;
mod rotation;

pub(crate) use files::{read_sealing_key, write_sealing_key};
pub(crate) use keys::SealingKeys;
pub(crate) use rotation::KeyRotation;
