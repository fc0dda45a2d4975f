//! Texts that may hold data, such as filters. The audit log has only their digests.

use aws_lc_rs::digest::{SHA256, digest};

/// `sha256:` and the hexadecimal SHA-256; `None` for an empty text.
pub fn digest_of(text: impl AsRef<[u8]>) -> Option<String> {
    let text = Some(text.as_ref()).filter(|text| !text.is_empty())?;
    Some(format!("sha256:{}", hex::encode(digest(&SHA256, text))))
}

/// A text that is not empty, or its digest. The two are equal.
#[derive(Clone, Copy, Debug)]
pub enum Text<'a> {
    Plain(&'a str),
    Digest(&'a str),
}

impl<'a> Text<'a> {
    pub(crate) fn unless_empty(text: &'a str) -> Option<Self> {
        (!text.is_empty()).then_some(Self::Plain(text))
    }

    /// Whether every row that passes this filter certainly passes `other`. A digest implies only its own text.
    pub(crate) fn implies(self, other: Text<'_>) -> bool {
        match (self, other) {
            (Self::Plain(own), Text::Plain(other)) => {
                lakeport_predicate::filter_implies(own, other)
            }
            _ => self.digest() == other.digest(),
        }
    }

    /// In the form of [`digest_of`].
    pub fn digest(self) -> String {
        match self {
            Self::Plain(text) => digest_of(text).unwrap_or_default(),
            Self::Digest(digest) => digest.to_owned(),
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Plain(own), Self::Plain(other)) => own == other,
            _ => self.digest() == other.digest(),
        }
    }
}
