use super::grouping::Grouping;
use super::markers::Markers;
use super::raw::{RawAnswer, RawListed, RawObjectPage};
use super::view::Keys;
use super::{encode, missing};
use crate::ApplyError;
use crate::index::deleted_ranges::DeletedRanges;
use crate::index::limits::{MAX_INTERNAL_PAGE, MAX_PAGE};
use crate::index::version_row::VersionRow;
use crate::index::{delta_logs, hosted, rows};
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::{ListObjects, Reason};
use prost::Message;

/// One page of live objects and common prefixes, in byte order.
///
/// The page ends when it is full, or when the scan budget is spent on keys whose newest version is a
/// delete marker. Either way it says so, and says where to go on.
pub(super) fn run(
    rows: &dyn Rows,
    deleted: &DeletedRanges,
    q: &ListObjects,
) -> Result<Vec<u8>, ApplyError> {
    if rows::bucket_head(rows, q.bucket_id)?.is_none() {
        return Ok(encode(missing(Reason::NoSuchBucket)));
    }
    let requested = usize::try_from(q.max_keys).unwrap_or(usize::MAX);
    let mut markers = Markers::new(rows, deleted, q.bucket_id);
    let mut page = match (q.internal, requested) {
        (false, 0) => RawObjectPage::default(),
        (false, n) => Page::new(q, n.min(MAX_PAGE)).fill(rows, &mut markers)?,
        (true, 0) => Page::new(q, MAX_INTERNAL_PAGE).fill(rows, &mut markers)?,
        (true, n) => Page::new(q, n.min(MAX_INTERNAL_PAGE)).fill(rows, &mut markers)?,
    };
    markers.end();
    if let Some(folder) = delta_logs::log_folder(&q.prefix).filter(|_| q.internal) {
        let row_key = delta_logs::row_key(q.bucket_id, folder);
        let mut revision = delta_logs::read(rows, &row_key)?;
        // The counters stay behind when a log moves. With the move's id in the upper half, no value comes back.
        let moved = hosted::read(rows, q.bucket_id)?.map_or(0, |hosted| hosted.activated_move_id);
        revision.overwrites = revision.overwrites.wrapping_add(moved << 32);
        page.log_revision = Some(revision);
    }
    let answer = RawAnswer { objects: Some(page), versions: None };
    Ok(answer.encode_to_vec())
}

struct Page<'q> {
    query: &'q ListObjects,
    grouping: Grouping<'q>,
    max_items: usize,
    n_items: usize,
    page: RawObjectPage,
    /// Where the next page goes on if this one ends now: the last item, or the last key examined.
    resume: Bytes,
    /// `resume` is a dead key that reads like a common prefix, so going on after it would skip
    /// what lies below.
    resume_is_ambiguous: bool,
}

impl<'q> Page<'q> {
    fn new(query: &'q ListObjects, max_items: usize) -> Self {
        Self {
            query,
            grouping: Grouping {
                prefix: query.prefix.as_bytes(),
                delimiter: query.delimiter.as_bytes(),
            },
            max_items,
            n_items: 0,
            page: RawObjectPage::default(),
            resume: Bytes::new(),
            resume_is_ambiguous: false,
        }
    }

    fn fill(
        mut self,
        rows: &dyn Rows,
        markers: &mut Markers<'_>,
    ) -> Result<RawObjectPage, ApplyError> {
        if self.grouping.is_hopeless() {
            return Ok(self.page);
        }
        let from = self.grouping.first_after(self.query.after.as_bytes());
        let bucket = self.query.bucket_id;
        let prefix = self.grouping.prefix;
        let mut cursor = Keys::open(rows, bucket, prefix, &from, self.query.view)?;
        while let Some((key, row)) = cursor.next()? {
            // In a view the versions of the first key alone may spend the budget.
            let is_spent = cursor.is_spent() && !self.resume.is_empty();
            if is_spent && !(self.resume_is_ambiguous && key.starts_with(&self.resume)) {
                return Ok(self.end_truncated());
            }
            let Some(row) = row else {
                if self.query.view.is_none() {
                    markers.pass(&key, &mut cursor)?;
                }
                self.pass(key);
                continue;
            };
            markers.end();
            if self.n_items == self.max_items {
                return Ok(self.end_truncated());
            }
            self.take(&mut cursor, key, &row)?;
        }
        Ok(self.page)
    }

    /// Steps over a key that is not there. A full page keeps its last item as the place to go on.
    fn pass(&mut self, key: Bytes) {
        if self.n_items < self.max_items {
            self.resume_is_ambiguous = self.grouping.is_common_prefix(&key);
            self.resume = key;
        }
    }

    fn take(
        &mut self,
        cursor: &mut Keys<'_>,
        key: Bytes,
        row: &VersionRow,
    ) -> Result<(), ApplyError> {
        self.n_items += 1;
        self.resume_is_ambiguous = false;
        if let Some(len) = self.grouping.common_prefix_len(&key) {
            let common = key.slice(..len);
            cursor.skip_prefix(&common)?;
            self.resume = common.clone();
            self.page.common_prefixes.push(common);
        } else {
            self.resume = key.clone();
            self.page.objects.push(RawListed {
                key,
                object: row.summary_bytes(),
                is_latest: true,
                version_id: String::new(),
            });
        }
        Ok(())
    }

    fn end_truncated(mut self) -> RawObjectPage {
        self.page.truncated = true;
        self.page.next_after = self.resume;
        self.page
    }
}
