//! Deletion vectors that are no objects of the store, and the paths by which recipients get them.
//!
//! A path says all that any node needs to serve the same bytes again, since the one that listed it may be
//! gone. Below the API's own folder stands one of
//!
//! - `stored/OFFSET/LENGTH/KEY`: a part of a Puffin file. For a Delta table with a partition filter it is a part of a
//!   file of vectors, and the key is `BUCKET/KEY` in hexadecimal;
//! - `gathered/VERSION/SEQUENCE/SPEC/PARTITION/ROWS/SIZE/SCHEME/KEY`: what a version of the table
//!   deletes of a data file. The partition is in hexadecimal, behind a `p`.
//!
//! Both look like one of Delta's files with a single vector: a byte for its version, and the record.

use lakeport_iceberg_format::PartitionKey;
use std::fmt;

/// The first byte of Delta's files of deletion vectors.
pub(crate) const VERSION: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VirtualVector {
    /// A part of an object.
    Stored {
        key: String,
        /// Where the record begins in it.
        offset: u64,
        /// Bytes of the record.
        len: u64,
    },
    /// Gathered from all deletes that apply to a data file.
    Gathered {
        /// Delta's version of the table.
        version: u64,
        /// The data file.
        file: GatheredFor,
    },
}

/// What has to be known of a data file to find its deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatheredFor {
    pub key: String,
    /// How its URI begins, before `://`: deletes name it by its URI.
    pub scheme: String,
    /// Bytes.
    pub size: u64,
    /// Rows, deleted ones too.
    pub n_records: u64,
    /// Age of its rows.
    pub sequence_number: i64,
    pub spec_id: i32,
    pub partition: PartitionKey,
}

impl VirtualVector {
    /// One record of a Delta table's file of vectors, whose other records may be of withheld files.
    pub fn of_delta(bucket: &str, key: &str, offset: u64, len: u64) -> Self {
        let key = hex::encode(format!("{bucket}/{key}"));
        Self::Stored { key, offset, len }
    }

    /// The bucket and key that [`Self::of_delta`] was given.
    pub fn delta_object(&self) -> Option<(String, String)> {
        let Self::Stored { key, .. } = self else {
            return None;
        };
        let decoded = String::from_utf8(hex::decode(key).ok()?).ok()?;
        decoded.split_once('/').map(|(bucket, key)| (bucket.to_owned(), key.to_owned()))
    }

    /// Reads a path; `None` unless it is exactly what is written for some vector.
    pub fn parse(path: &str) -> Option<Self> {
        let (kind, rest) = path.split_once('/')?;
        let vector = match kind {
            "stored" => {
                let mut parts = rest.splitn(3, '/');
                Self::Stored {
                    offset: parts.next()?.parse().ok()?,
                    len: parts.next()?.parse().ok()?,
                    key: parts.next()?.to_owned(),
                }
            }
            "gathered" => {
                let mut parts = rest.splitn(8, '/');
                let version = parts.next()?.parse().ok()?;
                let sequence_number = parts.next()?.parse().ok()?;
                let spec_id = parts.next()?.parse().ok()?;
                let partition = hex::decode(parts.next()?.strip_prefix('p')?).ok()?;
                let file = GatheredFor {
                    sequence_number,
                    spec_id,
                    partition: PartitionKey::from_bytes(partition),
                    n_records: parts.next()?.parse().ok()?,
                    size: parts.next()?.parse().ok()?,
                    scheme: parts.next()?.to_owned(),
                    key: parts.next()?.to_owned(),
                };
                Self::Gathered { version, file }
            }
            _ => return None,
        };
        (vector.to_string() == path).then_some(vector)
    }
}

impl fmt::Display for VirtualVector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stored { key, offset, len } => write!(f, "stored/{offset}/{len}/{key}"),
            Self::Gathered { version, file } => {
                let partition = hex::encode(file.partition.as_bytes());
                let GatheredFor { key, scheme, size, n_records, sequence_number, spec_id, .. } =
                    file;
                write!(
                    f,
                    "gathered/{version}/{sequence_number}/{spec_id}/p{partition}/{n_records}/{size}/{scheme}/{key}"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn paths_survive_the_trip(
            key in "[^\0]{1,40}", numbers: [u64; 3], sequence_number: i64, spec_id: i32,
            partition: Vec<u8>,
        ) {
            let stored =
                VirtualVector::Stored { key: key.clone(), offset: numbers[0], len: numbers[1] };
            prop_assert_eq!(VirtualVector::parse(&stored.to_string()), Some(stored));
            let file = GatheredFor {
                key,
                scheme: "s3a".to_owned(),
                size: numbers[0],
                n_records: numbers[1],
                sequence_number,
                spec_id,
                partition: PartitionKey::from_bytes(partition),
            };
            let gathered = VirtualVector::Gathered { version: numbers[2], file };
            prop_assert_eq!(VirtualVector::parse(&gathered.to_string()), Some(gathered));
        }

        #[test]
        fn never_panics(path in "(stored|gathered)/.{0,80}") {
            let _ = VirtualVector::parse(&path);
        }
    }
}
