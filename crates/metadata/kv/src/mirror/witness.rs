//! A witness is a small file that records a lower bound for the generation. It is stored next to
//! each copy and on drives without one, so the bound is known even on a drive whose copy was lost.
//! At a location that is being filled, it also names the copy that is about to become live. If that
//! copy is later listed as live but is missing, it never finished joining.
//!
//! | offset | size | field |
//! | ---: | ---: | --- |
//! | 0 | 8 | `LPKVWITN` |
//! | 8 | 4 | version, 1, little endian as all numbers |
//! | 12 | 4 | zero |
//! | 16 | 16 | set id |
//! | 32 | 8 | generation |
//! | 40 | 8 | its mark |
//! | 48 | 16 | id of the copy that is about to go live here, zero for none |
//! | 64 | 32 | BLAKE3 of bytes 0..64 |

use super::records::{Generation, Id, take};

const MAGIC: [u8; 8] = *b"LPKVWITN";
const VERSION: u32 = 1;
const HASHED: usize = 64;
const NO_COPY: [u8; 16] = [0; 16];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Witness {
    pub(super) set: Id,
    pub(super) generation: Generation,
    pub(super) joining: Option<Id>,
}

impl Witness {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend(VERSION.to_le_bytes());
        out.extend([0; 4]);
        out.extend(self.set.0);
        out.extend(self.generation.number.to_le_bytes());
        out.extend(self.generation.mark.to_le_bytes());
        out.extend(self.joining.map_or(NO_COPY, |id| id.0));
        let hash = blake3::hash(&out);
        out.extend(hash.as_bytes());
        out
    }

    /// Returns `None` if the file is damaged or has an unknown version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, hash) = bytes.split_at_checked(HASHED)?;
        let mut rest = body;
        let known = take(&mut rest)? == MAGIC && u32::from_le_bytes(take(&mut rest)?) == VERSION;
        let [0, 0, 0, 0] = take(&mut rest)? else {
            return None;
        };
        let witness = Self {
            set: Id(take(&mut rest)?),
            generation: Generation {
                number: u64::from_le_bytes(take(&mut rest)?),
                mark: u64::from_le_bytes(take(&mut rest)?),
            },
            joining: Some(take(&mut rest)?).filter(|id| *id != NO_COPY).map(Id),
        };
        (known && blake3::hash(body).as_bytes() == hash).then_some(witness)
    }
}
