use lakeport_types::TimestampMs;
use std::collections::{BTreeMap, BTreeSet};

/// What conditions and policy variables may ask about a request.
///
/// Keys are compile-time constants, so that a value gets here only because code of the server put
/// it there, after it has checked or computed it. A request can't bring a key of its own.
#[derive(Clone, Debug, Default)]
pub struct EvalContext {
    /// By lower-case key.
    values: BTreeMap<String, Vec<String>>,
    /// Lower-case keys that may have any value.
    unknown: BTreeSet<String>,
    /// Lower-case keys that may have any value that begins with a text.
    prefixes: BTreeMap<String, String>,
    assumes_best: bool,
}

impl EvalContext {
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the one value of a key of [`crate::CONDITION_KEYS`].
    pub fn set(&mut self, key: &'static str, value: impl Into<String>) -> &mut Self {
        self.set_all(key, [value.into()])
    }

    /// Adds a value to those of a key.
    pub fn add(&mut self, key: &'static str, value: impl Into<String>) -> &mut Self {
        let values = self.values.entry(canonical_key(key)).or_default();
        values.push(value.into());
        self
    }

    /// Sets all values of a key that may have several, or none.
    pub fn set_all(
        &mut self,
        key: &'static str,
        values: impl IntoIterator<Item = String>,
    ) -> &mut Self {
        let values = values.into_iter().collect();
        self.values.insert(canonical_key(key), values);
        self
    }

    /// Sets a tag of the kind [`crate::EXISTING_OBJECT_TAG`] or [`crate::REQUEST_OBJECT_TAG`].
    pub fn set_tag(&mut self, kind: &'static str, tag: &str, value: &str) -> &mut Self {
        self.values.insert(canonical_key(&format!("{kind}/{tag}")), vec![value.to_owned()]);
        self
    }

    /// Asks about every value of a key at once. A condition on it then keeps an Allow from applying, and not a Deny.
    pub fn set_unknown(&mut self, key: &'static str) -> &mut Self {
        self.unknown.insert(canonical_key(key));
        self
    }

    /// As [`Self::set_unknown`], for every value that begins with `prefix`.
    pub fn set_prefix(&mut self, key: &'static str, prefix: impl Into<String>) -> &mut Self {
        self.values.remove(&canonical_key(key));
        self.prefixes.insert(canonical_key(key), prefix.into());
        self
    }

    /// Asks whether any request may be allowed, instead of all: for some value of the unknown keys, and on some resource
    /// below a prefix. It is for reports, and must admit no request.
    pub fn assume_best(&mut self) -> &mut Self {
        self.assumes_best = true;
        self
    }

    pub(crate) fn assumes_best(&self) -> bool {
        self.assumes_best
    }

    pub(crate) fn prefix(&self, canonical_key: &str) -> Option<&str> {
        self.prefixes.get(canonical_key).map(String::as_str)
    }

    /// Whether a key stands for several requests, which may differ in it.
    pub(crate) fn varies(&self, canonical_key: &str) -> bool {
        self.is_unknown(canonical_key) || self.prefixes.contains_key(canonical_key)
    }

    pub(crate) fn is_unknown(&self, canonical_key: &str) -> bool {
        self.unknown.contains(canonical_key.split_once('/').map_or(canonical_key, |(kind, _)| kind))
    }

    /// Sets the time of the request, for `aws:CurrentTime` and `aws:EpochTime`.
    pub fn set_time(&mut self, now: TimestampMs) -> &mut Self {
        self.set("aws:EpochTime", now.secs().to_string())
    }

    /// The values of a canonical key; `None` when it is not set.
    pub(crate) fn values(&self, canonical_key: &str) -> Option<&[String]> {
        self.values.get(canonical_key).map(Vec::as_slice)
    }

    /// The value of a key that has exactly one.
    pub(crate) fn value(&self, canonical_key: &str) -> Option<&str> {
        match self.values(canonical_key) {
            Some([value]) => Some(value),
            _ => None,
        }
    }
}

/// Keys are compared without case, except for the names of tags, and the time has two names.
pub(crate) fn canonical_key(key: &str) -> String {
    if let Some((kind, tag)) = key.split_once('/') {
        return format!("{}/{tag}", kind.to_ascii_lowercase());
    }
    let key = key.to_ascii_lowercase();
    match key.as_str() {
        "aws:currenttime" => "aws:epochtime".to_owned(),
        _ => key,
    }
}
