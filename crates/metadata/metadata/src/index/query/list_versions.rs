use super::cursor::Cursor;
use super::grouping::Grouping;
use super::raw::{RawAnswer, RawListed, RawVersionPage};
use super::{encode, missing};
use crate::ApplyError;
use crate::index::keys::{self, table};
use crate::index::limits::MAX_PAGE;
use crate::index::rows;
use crate::index::version_id::VersionId;
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::{ListVersions, Reason};
use prost::Message;
use std::cmp::Ordering;

/// One page of versions, delete markers and common prefixes: by key, newest first within a key.
pub(super) fn run(rows: &dyn Rows, q: &ListVersions) -> Result<Vec<u8>, ApplyError> {
    if rows::bucket_head(rows, q.bucket_id)?.is_none() {
        return Ok(encode(missing(Reason::NoSuchBucket)));
    }
    let max_items = usize::try_from(q.max_keys).unwrap_or(usize::MAX).min(MAX_PAGE);
    let page = if max_items == 0 {
        RawVersionPage::default()
    } else {
        Page {
            grouping: Grouping { prefix: q.prefix.as_bytes(), delimiter: q.delimiter.as_bytes() },
            max_items,
            page: RawVersionPage::default(),
            last: (Bytes::new(), String::new()),
        }
        .fill(rows, q)?
    };
    let answer = RawAnswer { objects: None, versions: Some(page) };
    Ok(answer.encode_to_vec())
}

struct Page<'q> {
    grouping: Grouping<'q>,
    max_items: usize,
    page: RawVersionPage,
    /// Key (or common prefix) and version id of the last item.
    last: (Bytes, String),
}

impl Page<'_> {
    fn fill(mut self, rows: &dyn Rows, q: &ListVersions) -> Result<RawVersionPage, ApplyError> {
        if self.grouping.is_hopeless() {
            return Ok(self.page);
        }
        let (mut newest, mut older, below) = self.open(rows, q)?;
        while let Some((key, raw)) = newest.next()? {
            if let Some(len) = self.grouping.common_prefix_len(&key) {
                if self.is_full() {
                    return Ok(self.end_truncated());
                }
                let common = key.slice(..len);
                newest.skip_prefix(&common)?;
                older.skip_prefix(&common)?;
                self.last = (common.clone(), String::new());
                self.page.common_prefixes.push(common);
                continue;
            }
            let row = VersionRow::parse(raw, &key)?;
            let below = below.filter(|_| key == q.key_marker.as_bytes());
            if !self.take_key(&mut older, &key, &row, below)? {
                return Ok(self.end_truncated());
            }
        }
        Ok(self.page)
    }

    /// The cursors over newest and older rows, and the commit order below which the versions of the
    /// marker's key go on.
    fn open<'r>(
        &self,
        rows: &'r dyn Rows,
        q: &ListVersions,
    ) -> Result<(Cursor<'r>, Cursor<'r>, Option<u64>), ApplyError> {
        let marker = q.key_marker.as_bytes();
        let below = order_below(rows, q)?;
        let (from, from_older) = match below {
            Some(order) => (
                marker.to_vec(),
                [marker, &[0], &(!order).saturating_add(1).to_be_bytes()].concat(),
            ),
            None => {
                let from = self.grouping.first_after(marker);
                (from.clone(), from)
            }
        };
        let open =
            |table, from: &[u8]| Cursor::open(rows, table, q.bucket_id, self.grouping.prefix, from);
        Ok((open(table::CURRENT, &from)?, open(table::OLDER, &from_older)?, below))
    }

    /// Lists the versions of one key; `false` when the page is full before their end.
    fn take_key(
        &mut self,
        older: &mut Cursor<'_>,
        key: &Bytes,
        newest: &VersionRow,
        below: Option<u64>,
    ) -> Result<bool, ApplyError> {
        if !self.take(key, newest, true, below)? {
            return Ok(false);
        }
        while let Some((rest, raw)) = older.peek() {
            let corrupt = || ApplyError::corrupt_row("older version", rest);
            let (of_key, _) = keys::parse_older(rest).ok_or_else(corrupt)?;
            match of_key.cmp(key) {
                Ordering::Greater => break,
                Ordering::Less => return Err(corrupt()),
                Ordering::Equal => {}
            }
            let row = VersionRow::parse(raw.clone(), rest)?;
            if !self.take(key, &row, false, below)? {
                return Ok(false);
            }
            older.next()?;
        }
        Ok(true)
    }

    fn take(
        &mut self,
        key: &Bytes,
        row: &VersionRow,
        is_latest: bool,
        below: Option<u64>,
    ) -> Result<bool, ApplyError> {
        let summary = row.summary()?;
        if below.is_some_and(|order| summary.commit_order >= order) {
            return Ok(true);
        }
        if self.is_full() {
            return Ok(false);
        }
        let version_id = VersionId::of(&summary).to_string();
        self.last = (key.clone(), version_id.clone());
        self.page.versions.push(RawListed {
            key: key.clone(),
            object: row.summary_bytes(),
            is_latest,
            version_id,
        });
        Ok(true)
    }

    fn is_full(&self) -> bool {
        self.page.versions.len() + self.page.common_prefixes.len() == self.max_items
    }

    fn end_truncated(mut self) -> RawVersionPage {
        self.page.truncated = true;
        (self.page.next_key_marker, self.page.next_version_id_marker) = self.last;
        self.page
    }
}

/// The commit order that a page goes on below, within the marker's key; `None`: after the key.
///
/// A version named by its sequence needs not be there any more. The null version may be gone or
/// written again: then the key's versions are listed from where the null version is now, or from
/// their start, so that none is left out.
fn order_below(rows: &dyn Rows, q: &ListVersions) -> Result<Option<u64>, ApplyError> {
    let key = &q.key_marker;
    if q.version_id_marker.is_empty() || key.is_empty() || key.contains('\0') {
        return Ok(None);
    }
    let below = match VersionId::parse(&q.version_id_marker) {
        Some(VersionId::Sequence { sequence, .. }) => sequence,
        Some(id) => match rows::version(rows, q.bucket_id, key, id)? {
            Some((_, row)) => row.summary()?.commit_order,
            None => u64::MAX,
        },
        None => u64::MAX,
    };
    Ok(Some(below))
}
