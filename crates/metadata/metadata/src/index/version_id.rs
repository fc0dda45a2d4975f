use lakeport_proto::index::ObjectVersion;
use std::fmt;

/// The name of one version of a key, as clients see it: `null`, or 32 lower-case hex digits of the
/// commit order and eight random bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VersionId {
    /// The version written while the bucket was not, or no longer, versioned.
    Null,
    /// A version written while versioning was enabled.
    Sequence {
        /// Commit order within the index group; never 0.
        sequence: u64,
        /// Drawn by the node that wrote it, so that ids can't be guessed.
        nonce: [u8; 8],
    },
    /// A version that was migrated from another store keeps its UUID.
    Imported(uuid::Uuid),
}

impl VersionId {
    /// Text of the null version.
    pub const NULL: &'static str = "null";

    /// Reads the text form; `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        if text == Self::NULL {
            return Some(Self::Null);
        }
        if text.len() == uuid::fmt::Hyphenated::LENGTH {
            let id = uuid::Uuid::try_parse(text).ok().map(Self::Imported);
            return id.filter(|id| id.to_string() == text);
        }
        let is_hex = |b: &u8| b.is_ascii_digit() || (b'a'..=b'f').contains(b);
        if text.len() != 32 || !text.as_bytes().iter().all(is_hex) {
            return None;
        }
        let half = |range| u64::from_str_radix(&text[range], 16).ok();
        match (half(0..16)?, half(16..32)?) {
            (0, _) => None,
            (sequence, nonce) => Some(Self::Sequence { sequence, nonce: nonce.to_be_bytes() }),
        }
    }

    /// The id of a stored version.
    pub fn of(version: &ObjectVersion) -> Self {
        if version.is_null_version {
            return Self::Null;
        }
        if let Ok(id) = uuid::Uuid::from_slice(&version.imported_id) {
            return Self::Imported(id);
        }
        Self::Sequence {
            sequence: version.sequence,
            nonce: version.nonce.as_ref().try_into().unwrap_or_default(),
        }
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str(Self::NULL),
            Self::Imported(id) => id.fmt(f),
            Self::Sequence { sequence, nonce } => {
                write!(f, "{sequence:016x}{:016x}", u64::from_be_bytes(*nonce))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        for id in [
            VersionId::Null,
            VersionId::Imported(uuid::Uuid::from_u128(0xab)),
            VersionId::Sequence { sequence: 1, nonce: [0; 8] },
            VersionId::Sequence { sequence: u64::MAX, nonce: [1, 2, 3, 4, 5, 6, 7, 0xff] },
        ] {
            assert_eq!(VersionId::parse(&id.to_string()), Some(id));
        }
        for bad in [
            "",
            "NULL",
            "00000000000000010000000000000000 ",
            "0000000000000001000000000000000G",
            "0000000000000001000000000000000A",
            "00000000000000000000000000000001",
            "é00000000000000100000000000000",
            "+0000000000000010000000000000000",
        ] {
            assert_eq!(VersionId::parse(bad), None, "{bad}");
        }
    }
}
