use crate::format::Applied;
use crate::keys;
use crate::types::COMMAND_POSITION_BITS;
use bytes::Bytes;
use lakeport_kv::{Direction, Error, LogPosition, RowIter, Rows};
use lakeport_metadata::Plane;
use std::ops::Bound;
use std::sync::Arc;

/// The rows of one group as its state machine sees them: without the prefix that keeps the groups
/// apart, and without any row of another group.
pub(crate) struct GroupRows {
    inner: Arc<dyn Rows>,
    plane: Plane,
    prefix: [u8; keys::ROW_PREFIX_LEN],
    /// The first key behind the group's rows.
    end: Vec<u8>,
}

impl GroupRows {
    pub(crate) fn new(inner: Arc<dyn Rows>, plane: Plane, generation: u32) -> Self {
        let prefix = keys::rows(plane, generation);
        let end = keys::after(&prefix).expect("a plane is no 255");
        Self { inner, plane, prefix, end }
    }

    fn full(&self, key: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.prefix.len() + key.len());
        out.extend_from_slice(&self.prefix);
        out.extend_from_slice(key);
        out
    }
}

impl Rows for GroupRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.inner.get(&self.full(key))
    }

    fn log_position(&self) -> Option<LogPosition> {
        let mark = self.inner.get(&keys::applied(self.plane)).ok()??;
        let applied = Applied::decode(self.plane, &mark).ok()?;
        let next_entry = (applied.log_id?.index + 1) << COMMAND_POSITION_BITS;
        (keys::rows(self.plane, applied.generation) == self.prefix).then_some(LogPosition {
            generation: applied.generation,
            next_index: next_entry + u64::from(applied.commands_of_next),
        })
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, direction: Direction) -> RowIter<'_> {
        let from = match from.map(|key| self.full(key)) {
            Bound::Unbounded => Bound::Included(self.prefix.to_vec()),
            bound => bound,
        };
        let to = match to.map(|key| self.full(key)) {
            Bound::Unbounded => Bound::Excluded(self.end.clone()),
            bound => bound,
        };
        let scan = self.inner.scan(
            from.as_ref().map(Vec::as_slice),
            to.as_ref().map(Vec::as_slice),
            direction,
        );
        Box::new(scan.map(|row| {
            let (key, value) = row?;
            Ok((key.slice(keys::ROW_PREFIX_LEN..), value))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_kv::{Durability, Kv, MemKv, WriteBatch};
    use lakeport_types::IndexGroupId;

    fn scan(rows: &GroupRows, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> Vec<Bytes> {
        rows.scan(from, to, dir).map(|r| r.unwrap().0).collect()
    }

    #[test]
    fn sees_its_own_rows_only() {
        let kv = MemKv::new();
        let planes = [Plane::Control, Plane::Index(IndexGroupId(0)), Plane::Index(IndexGroupId(1))];
        let mut batch = WriteBatch::new();
        for plane in planes {
            batch.put(keys::ROWS, keys::applied(plane), b"mark");
            for generation in [0, 1] {
                let prefix = keys::rows(plane, generation);
                batch.put(keys::ROWS, prefix, b"empty key");
                for key in [&b"a"[..], b"b", b"c", &[255, 255]] {
                    batch.put(keys::ROWS, [&prefix[..], key].concat(), b"v");
                }
            }
        }
        kv.write(batch, Durability::Buffered).unwrap();
        use Bound::{Excluded, Included, Unbounded};
        for plane in planes {
            let rows = GroupRows::new(kv.rows(keys::ROWS), plane, 1);
            let all = [&b""[..], b"a", b"b", b"c", &[255, 255]];
            assert_eq!(scan(&rows, Unbounded, Unbounded, Direction::Forward), all);
            let mut reverse = all;
            reverse.reverse();
            assert_eq!(scan(&rows, Unbounded, Unbounded, Direction::Reverse), reverse);
            let part = scan(&rows, Excluded(b"a"), Included(b"c"), Direction::Forward);
            assert_eq!(part, [&b"b"[..], b"c"]);
            assert_eq!(rows.get(b"b").unwrap().unwrap(), "v");
            assert_eq!(rows.get(b"x").unwrap(), None);
        }
    }
}
