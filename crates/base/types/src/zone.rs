use std::fmt;
use std::str::FromStr;

/// As long as the value of a Kubernetes label.
const BYTES_MAX: usize = 63;

/// The label of a failure domain above the node, such as a rack. Nodes without a label have [`Zone::NONE`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{}", self.as_str())]
pub struct Zone([u8; BYTES_MAX]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a zone label has at most {BYTES_MAX} characters: ASCII letters, digits, '-', '_' and '.'")]
pub struct InvalidZone;

impl Zone {
    /// No label. Its text is empty.
    pub const NONE: Self = Self([0; BYTES_MAX]);

    /// Whether this is the absence of a label.
    pub fn is_none(&self) -> bool {
        self.0[0] == 0
    }

    pub fn as_str(&self) -> &str {
        let label = self.0.split(|byte| *byte == 0).next();
        std::str::from_utf8(label.unwrap_or_default()).unwrap_or_default()
    }
}

impl Default for Zone {
    fn default() -> Self {
        Self::NONE
    }
}

impl FromStr for Zone {
    type Err = InvalidZone;

    fn from_str(text: &str) -> Result<Self, InvalidZone> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if text.len() > BYTES_MAX || !text.bytes().all(is_allowed) {
            return Err(InvalidZone);
        }
        let mut zone = Self::NONE;
        zone.0[..text.len()].copy_from_slice(text.as_bytes());
        Ok(zone)
    }
}

impl fmt::Debug for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Zone({:?})", self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels() {
        for text in ["", "a", "eu-west-1a", "Rack_7.b", &"x".repeat(63)] {
            let zone: Zone = text.parse().unwrap();
            assert_eq!((zone.as_str(), zone.is_none()), (text, text.is_empty()));
        }
        for text in ["a b", "a/b", "a\0", "r\u{e4}ck", &"x".repeat(64)] {
            assert_eq!(text.parse::<Zone>(), Err(InvalidZone), "{text}");
        }
    }
}
