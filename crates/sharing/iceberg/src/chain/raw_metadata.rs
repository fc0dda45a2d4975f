//! Replaces the snapshots in the text of table metadata. A `serde_json::Value` of a long history would take ten times
//! the memory of its text, so fields and snapshots stay text.

use bytes::Bytes;
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

const SNAPSHOTS: &str = "snapshots";

pub(crate) struct RawMetadata<'a> {
    /// All fields but the snapshots.
    fields: BTreeMap<String, Cow<'a, RawValue>>,
    pub(crate) snapshots: Vec<RawSnapshot<'a>>,
}

pub(crate) struct RawSnapshot<'a> {
    pub(crate) keys: SnapshotKeys,
    text: Cow<'a, RawValue>,
}

/// The fields by which snapshots are selected and sorted.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SnapshotKeys {
    pub(crate) snapshot_id: i64,
    pub(crate) sequence_number: Option<i64>,
    pub(crate) timestamp_ms: Option<i64>,
}

impl<'a> RawMetadata<'a> {
    pub(crate) fn parse(json: &'a [u8]) -> serde_json::Result<Self> {
        let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json)?;
        let snapshots: Option<Vec<&RawValue>> = match fields.remove(SNAPSHOTS) {
            Some(snapshots) => serde_json::from_str(snapshots.get())?,
            None => None,
        };
        let snapshots = snapshots.into_iter().flatten().map(Cow::Borrowed).map(RawSnapshot::new);
        Ok(Self {
            snapshots: snapshots.collect::<Result<_, _>>()?,
            fields: fields.into_iter().map(|(name, value)| (name, Cow::Borrowed(value))).collect(),
        })
    }

    pub(crate) fn integer(&self, name: &str) -> Option<i64> {
        self.fields.get(name)?.get().parse().ok()
    }

    pub(crate) fn set_integer(&mut self, name: &str, value: i64) -> serde_json::Result<()> {
        self.fields.insert(name.to_owned(), Cow::Owned(serde_json::value::to_raw_value(&value)?));
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.fields.remove(name);
    }

    pub(crate) fn to_json(&self) -> serde_json::Result<Bytes> {
        Ok(serde_json::to_vec(self)?.into_boxed_slice().into())
    }
}

impl Serialize for RawMetadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, value) in &self.fields {
            map.serialize_entry(name, value)?;
        }
        let snapshots: Vec<&RawValue> = self.snapshots.iter().map(|one| &*one.text).collect();
        map.serialize_entry(SNAPSHOTS, &snapshots)?;
        map.end()
    }
}

impl<'a> RawSnapshot<'a> {
    fn new(text: Cow<'a, RawValue>) -> serde_json::Result<Self> {
        Ok(Self { keys: serde_json::from_str(text.get())?, text })
    }

    pub(crate) fn of(snapshot: &serde_json::Value) -> serde_json::Result<Self> {
        Self::new(Cow::Owned(serde_json::value::to_raw_value(snapshot)?))
    }
}
