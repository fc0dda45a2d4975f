use crate::extent::{ExtentRecord, Kind};
use std::collections::BTreeMap;

/// The extents of one attempt to write a shard, the newest copy of each.
pub(crate) struct Attempt {
    pub(crate) instance: u64,
    pub(crate) extents: Vec<ExtentRecord>,
}

impl Attempt {
    /// Of several copies of an extent the newest; the others come back too.
    pub(crate) fn of(instance: u64, records: Vec<ExtentRecord>) -> (Self, Vec<ExtentRecord>) {
        let mut newest: BTreeMap<(Kind, u64), ExtentRecord> = BTreeMap::new();
        let mut older = Vec::new();
        for record in records {
            let key = (record.kind, record.at);
            match newest.remove(&key) {
                Some(other) if other.relocation > record.relocation => {
                    older.push(record);
                    newest.insert(key, other);
                }
                other => {
                    older.extend(other);
                    newest.insert(key, record);
                }
            }
        }
        let extents = newest.into_values().collect();
        (Self { instance, extents }, older)
    }

    /// The length of the shard, if all of its data and its trailer are here: then the attempt was
    /// finished, or may have been.
    pub(crate) fn complete_len(&self) -> Option<u64> {
        let last = self.extents.iter().find(|e| e.trailer_len > 0)?;
        let data = self.extents.iter().filter(|e| e.kind == Kind::Data);
        let is_inline = |e: &ExtentRecord| e.inline_len == e.trailer_len && e.inline_len > 0;
        let trailer = self.extents.iter().filter(|e| e.kind == Kind::Trailer);
        let has_trailer =
            self.extents.iter().any(is_inline) || covers(trailer, u64::from(last.trailer_len));
        (has_trailer && covers(data, last.shard_len)).then_some(last.shard_len)
    }
}

/// Whether extents in order of their offsets cover `[0, len)` without gap or overlap.
fn covers<'a>(extents: impl Iterator<Item = &'a ExtentRecord>, len: u64) -> bool {
    let mut end = 0;
    for extent in extents {
        if extent.at != end {
            return false;
        }
        end += u64::from(extent.len);
    }
    end == len
}
