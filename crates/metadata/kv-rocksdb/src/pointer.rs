//! The pointer file of a store's directory: which sub-directory holds the store.
//!
//! | offset | size | field |
//! | ---: | ---: | --- |
//! | 0 | 8 | `LPKVSTOR` |
//! | 8 | 4 | version, 1, little endian as all numbers |
//! | 12 | 4 | zero |
//! | 16 | 32 | secret: random, keys the log marks |
//! | 48 | 8 | active: number of the store in use, 0 for none |
//! | 56 | 8 | building: number of a store being filled, 0 for none |
//! | 64 | 8 | reach: the sequence number that the active store must recover |
//! | 72 | 8 | number of the sealed MANIFEST of the active store, 0 for none |
//! | 80 | 8 | its sealed length |
//! | 88 | 32 | BLAKE3 of that much of it |
//! | 120 | 32 | BLAKE3 of bytes 0..120 |
//!
//! It is written as a new file and renamed, so it is whole or it is damaged.

use crate::manifest_seal::ManifestSeal;
use lakeport_kv::Error;

pub(crate) const POINTER_FILE: &str = "store.lp";

const MAGIC: [u8; 8] = *b"LPKVSTOR";
const VERSION: u32 = 1;
const HASHED: usize = 120;
const LEN: usize = HASHED + 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pointer {
    pub(crate) secret: [u8; 32],
    pub(crate) active: u64,
    pub(crate) building: u64,
    pub(crate) reach: u64,
    pub(crate) manifest: ManifestSeal,
}

impl Pointer {
    pub(crate) fn encode(&self) -> [u8; LEN] {
        let mut out = [0; LEN];
        out[..8].copy_from_slice(&MAGIC);
        out[8..12].copy_from_slice(&VERSION.to_le_bytes());
        out[16..48].copy_from_slice(&self.secret);
        out[48..56].copy_from_slice(&self.active.to_le_bytes());
        out[56..64].copy_from_slice(&self.building.to_le_bytes());
        out[64..72].copy_from_slice(&self.reach.to_le_bytes());
        out[72..80].copy_from_slice(&self.manifest.number.to_le_bytes());
        out[80..88].copy_from_slice(&self.manifest.len.to_le_bytes());
        out[88..120].copy_from_slice(&self.manifest.hash);
        let hash = blake3::hash(&out[..HASHED]);
        out[HASHED..].copy_from_slice(hash.as_bytes());
        out
    }

    pub(crate) fn decode(store: &str, bytes: &[u8]) -> Result<Self, Error> {
        let damaged = |reason: &str| Error::Corrupt {
            store: store.to_owned(),
            reason: format!("pointer file: {reason}"),
        };
        let bytes: &[u8; LEN] = bytes.try_into().map_err(|_| damaged("wrong length"))?;
        if bytes[..8] != MAGIC {
            return Err(damaged("not a pointer file"));
        }
        if blake3::hash(&bytes[..HASHED]).as_bytes() != &bytes[HASHED..] {
            return Err(damaged("checksum mismatch"));
        }
        let version = u32::from_le_bytes(field(bytes, 8));
        if version != VERSION {
            return Err(damaged("unsupported format version"));
        }
        Ok(Self {
            secret: field(bytes, 16),
            active: u64::from_le_bytes(field(bytes, 48)),
            building: u64::from_le_bytes(field(bytes, 56)),
            reach: u64::from_le_bytes(field(bytes, 64)),
            manifest: ManifestSeal {
                number: u64::from_le_bytes(field(bytes, 72)),
                len: u64::from_le_bytes(field(bytes, 80)),
                hash: field(bytes, 88),
            },
        })
    }
}

fn field<const N: usize>(bytes: &[u8; LEN], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("inside the file")
}
