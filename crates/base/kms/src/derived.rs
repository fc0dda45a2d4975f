//! The encryption of data that is derived from other objects: compacted files, manifests, checkpoints, rewritten copies.
//!
//! [`SourceEncryption::derive`] is the one rule, for the server's writers and for the CLI's.

use crate::DEFAULT_KEY;
use crate::sse::{Sse, name_of};
use lakeport_proto::index::{Encryption, EncryptionMode};
use std::collections::BTreeMap;

/// How the inputs of a derived object are encrypted. The default value stands for no inputs, or plaintext ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceEncryption {
    has_sse_s3: bool,
    has_customer_key: bool,
    /// By key name, the ID as a writer spelled it: a bucket policy may demand that spelling.
    kms_keys: BTreeMap<String, String>,
}

/// The encryption settings of the place where an object is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptionTarget {
    /// The KMS key of the table there, or else of its warehouse. Every new object gets it.
    pub required_key: Option<String>,
    /// The default of the bucket, or else of the store.
    pub default: Option<Sse>,
}

/// Why no encryption protects derived data as well as its inputs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionConflict {
    /// An input has SSE-C.
    #[error(
        "a file of the table is encrypted with a customer-provided key (SSE-C), which the server does not have: use an engine that has the key, or copy the files onto themselves with SSE-KMS"
    )]
    CustomerKey,
    /// The inputs have these KMS keys.
    #[error(
        "the input files are encrypted with different KMS keys ({}), and the output can have only one: choose it with `lakeport table encrypt set` for an Iceberg table, or make one of them the bucket's default encryption",
        .0.join(", ")
    )]
    SeveralKeys(Vec<String>),
}

impl EncryptionTarget {
    /// Whether a request without encryption headers gets this encryption.
    pub fn is_implied(&self, sse: Option<&Sse>) -> bool {
        let default = self.default.as_ref();
        let implied = self.required_key.as_deref().map(name_of);
        match implied.or_else(|| default.and_then(Sse::kms_key_name)) {
            Some(name) => sse.and_then(Sse::kms_key_name) == Some(name),
            None => sse == default,
        }
    }
}

impl SourceEncryption {
    pub fn of_customer_key() -> Self {
        Self { has_customer_key: true, ..Self::default() }
    }

    /// Describes one stored object, by the encryption that a HEAD or GET reports. Listings don't have it.
    pub fn of(encryption: Option<&Encryption>) -> Self {
        match encryption {
            Some(encryption) if encryption.mode() == EncryptionMode::SseC => {
                Self::of_customer_key()
            }
            _ => Self::of_sse(encryption.and_then(Sse::of).as_ref()),
        }
    }

    pub fn of_sse(sse: Option<&Sse>) -> Self {
        let mut source = Self::default();
        match sse {
            None => {}
            Some(Sse::S3) => source.has_sse_s3 = true,
            Some(Sse::Customer(_)) => source.has_customer_key = true,
            Some(Sse::Kms(id)) => {
                source.kms_keys.insert(name_of(id).to_owned(), id.clone());
            }
        }
        source
    }

    pub fn merge(&mut self, other: Self) {
        self.has_sse_s3 |= other.has_sse_s3;
        self.has_customer_key |= other.has_customer_key;
        for (name, id) in other.kms_keys {
            self.kms_keys.entry(name).or_insert(id);
        }
    }

    pub fn is_plaintext(&self) -> bool {
        *self == Self::default()
    }

    /// The encryption of an object that is derived from these inputs; `None` is plaintext.
    ///
    /// The key of the table or warehouse comes first, then the inputs' own KMS key, then the
    /// stronger of the inputs' encryption and the default. Of several keys, the one that is the
    /// default is taken: that is a change of keys. Fails if no encryption is as good as that of the
    /// inputs; the caller must not write then.
    pub fn derive(&self, target: &EncryptionTarget) -> Result<Option<Sse>, EncryptionConflict> {
        if self.has_customer_key {
            return Err(EncryptionConflict::CustomerKey);
        }
        if let Some(key) = &target.required_key {
            let id = self.kms_keys.get(name_of(key)).unwrap_or(key);
            return Ok(Some(Sse::Kms(id.clone())));
        }
        let default_key = match &target.default {
            Some(Sse::Kms(id)) => Some(name_of(id)),
            _ => None,
        };
        // The default master key is that of SSE-S3 too, so it sets no table apart.
        let own = self.kms_keys.iter().filter(|(name, _)| *name != DEFAULT_KEY);
        let own: Vec<(&String, &String)> = own.collect();
        let of_default = own.iter().find(|(name, _)| Some(name.as_str()) == default_key);
        match (own.as_slice(), of_default) {
            ([(_, id)], _) | (_, Some((_, id))) => Ok(Some(Sse::Kms((*id).clone()))),
            ([], None) if default_key.is_some() => Ok(target.default.clone()),
            ([], None) => Ok((self.kms_keys.get(DEFAULT_KEY).cloned().map(Sse::Kms))
                .or_else(|| self.has_sse_s3.then_some(Sse::S3))
                .or_else(|| target.default.clone())),
            (several, None) => Err(EncryptionConflict::SeveralKeys(
                several.iter().map(|(name, _)| (*name).clone()).collect(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `-`, `s3`, or a KMS key ID.
    fn sse(name: &str) -> Option<Sse> {
        match name {
            "-" => None,
            "s3" => Some(Sse::S3),
            id => Some(Sse::Kms(id.to_owned())),
        }
    }

    fn derive(inputs: &str, default: &str, key: &str) -> Result<Option<Sse>, EncryptionConflict> {
        let mut source = SourceEncryption::default();
        for input in inputs.split_whitespace() {
            source.merge(SourceEncryption::of_sse(sse(input).as_ref()));
        }
        source.derive(&EncryptionTarget {
            required_key: (key != "-").then(|| key.to_owned()),
            default: sse(default),
        })
    }

    #[test]
    fn derived_data_is_as_protected_as_its_inputs() {
        for (inputs, default, key, expected) in [
            ("", "-", "-", "-"),
            ("- -", "s3", "-", "s3"),
            ("-", "a", "-", "a"),
            ("- s3", "-", "-", "s3"),
            ("s3", "a", "-", "a"),
            ("s3 lakeport", "s3", "-", "lakeport"),
            ("lakeport", "a", "-", "a"),
            ("- s3 lakeport a", "-", "-", "a"),
            ("a", "s3", "-", "a"),
            ("a", "b", "-", "a"),
            ("arn:aws:kms:a a", "-", "-", "arn:aws:kms:a"),
            ("a b", "key/b", "-", "b"),
            ("a b", "a", "c", "c"),
            ("-", "-", "c", "c"),
            ("key/c", "-", "c", "key/c"),
        ] {
            let derived = derive(inputs, default, key);
            assert_eq!(derived, Ok(sse(expected)), "{inputs}, {default}, {key}");
        }
    }

    #[test]
    fn what_cannot_be_kept_is_refused() {
        let several = EncryptionConflict::SeveralKeys(vec!["a".to_owned(), "b".to_owned()]);
        for default in ["-", "s3", "lakeport", "c"] {
            assert_eq!(derive("b lakeport a", default, "-"), Err(several.clone()));
        }
        let record = Encryption { mode: EncryptionMode::SseC.into(), ..Encryption::default() };
        let target = EncryptionTarget { required_key: Some("a".to_owned()), default: None };
        let derived = SourceEncryption::of(Some(&record)).derive(&target);
        assert_eq!(derived, Err(EncryptionConflict::CustomerKey));
    }
}
