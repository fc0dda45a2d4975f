//! Erasures in the audit journal, from which a restore repeats those that its backup lacks.

use lakeport_proto::control::ErasureRow;
use serde::{Deserialize, Serialize};

const MARK: &str = "erasure=";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Erasure {
    id: u64,
    bucket: String,
    prefix: String,
    is_key: bool,
    at_ms: u64,
    only_deleted: bool,
    live_bucket_id: u64,
}

/// What the detail of an audit record says of an erasure.
pub fn erasure_detail(row: &ErasureRow) -> String {
    let ErasureRow { id, bucket, prefix, is_key, at_ms, only_deleted, live_bucket_id, .. } =
        row.clone();
    let erasure = Erasure { id, bucket, prefix, is_key, at_ms, only_deleted, live_bucket_id };
    format!("{MARK}{}", serde_json::to_string(&erasure).unwrap_or_default())
}

impl Erasure {
    /// Those in a record's detail; `None` if it was cut off.
    pub(super) fn all_in(mut detail: &str) -> Option<Vec<Self>> {
        let mut all = Vec::new();
        while let Some((_, rest)) = detail.split_once(MARK) {
            let mut values = serde_json::Deserializer::from_str(rest).into_iter();
            all.push(values.next()?.ok()?);
            detail = &rest[values.byte_offset()..];
        }
        Some(all)
    }

    /// It spares nothing that is retained for shares, since the backup has that again too.
    pub(super) fn into_row(self) -> ErasureRow {
        let Self { id, bucket, prefix, is_key, at_ms, only_deleted, live_bucket_id } = self;
        ErasureRow {
            id,
            bucket,
            prefix,
            is_key,
            at_ms,
            only_deleted,
            live_bucket_id,
            ..ErasureRow::default()
        }
    }
}
