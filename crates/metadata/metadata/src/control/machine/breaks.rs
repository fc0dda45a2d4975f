//! Raises the version offset of a shared table when its version numbers get another meaning.
//!
//! Recipients know a table by its name, so a share remembers which table last had each name.

use super::change::{Change, Stop};
use super::nodes::feature_level;
use crate::control::keys as key;
use crate::control::level::VERSION_OFFSETS;
use crate::control::rows::{decode, scan};
use crate::control::version_offset::{self, VersionOffset};
use bytes::Bytes;
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::{
    FormerTableRow, ReaderRow, ShareHistory, ShareRow, TableRow, table_row,
};
use uuid::Uuid;

const PAGE: usize = 1_000;
/// Names that a share remembers. Once it has that many, any other name may have been used too.
const FORMER_TABLES_MAX: usize = 10_000;
/// For this long after a fork, a table that is added may be one whose sharing was lost.
const SHARED_AGAIN_MS: u64 = 30 * 86_400_000;
/// The `followed_id` of a reader whose Delta log was restored to an earlier version.
pub(super) const LOST_LOG: &str = "restored";
/// The `followed_id` of a reader that has read a branch or tag.
const READ_REFERENCE: &str = "ref";

/// Returns `None` below the feature level that records breaks.
fn history(change: &Change<'_>) -> Option<ShareHistory> {
    change.counters.share_history.filter(|history| history.last_offset > 0)
}

pub(super) fn are_recorded(change: &Change<'_>) -> bool {
    history(change).is_some()
}

/// Starts to record breaks once all nodes can. Earlier ones are known only to the readers that have not yet reloaded.
pub(super) fn begin(change: &mut Change<'_>) -> Result<(), Stop> {
    let Some(mut history) = change.counters.share_history else {
        return Ok(());
    };
    if history.last_offset > 0
        || change.counters.standby.is_some()
        || feature_level(change)? < VERSION_OFFSETS
    {
        return Ok(());
    }
    history.last_offset = version_offset::at_time(change.now_ms());
    change.counters.share_history = Some(history);
    let mut after = Bytes::new();
    loop {
        let page = scan(change.rows(), &[key::READER], Some(&after), PAGE)?;
        if page.is_empty() {
            return Ok(());
        }
        for (reader_key, value) in page {
            let reader: ReaderRow = decode("reader", &reader_key, value)?;
            if !reader.followed_id.is_empty() {
                break_if_other(change, key::split_uuid(&reader_key).1, &reader.followed_id)?;
            }
            after = reader_key.slice(1..);
        }
    }
}

/// Records a break if a reader follows another table than the one that has the name.
fn break_if_other(
    change: &mut Change<'_>,
    table_key: &[u8],
    followed_id: &str,
) -> Result<(), Stop> {
    let Some(mut row) = change.lookup::<TableRow>("shared table", table_key)? else {
        if change.exists(&key::uuid(key::SHARE, key::split_uuid(table_key).0))? {
            end_name(change, table_key)?;
        }
        return Ok(());
    };
    let id = match &row.source {
        Some(table_row::Source::Uniform(source)) => {
            Uuid::from_slice(&source.table_uuid).ok().map(|id| id.to_string())
        }
        _ => log_id(&row).map(str::to_owned),
    };
    let is_other = match followed_id {
        LOST_LOG => true,
        READ_REFERENCE => !serves_reference(&row),
        _ => id.is_some_and(|id| id != followed_id),
    };
    if is_other && row.timeline.as_ref().is_none_or(|timeline| timeline.version_offset == 0) {
        let before = offset_of(change, &row);
        jump(change, before.get(), &mut row);
        change.put(table_key, &row);
    }
    Ok(())
}

/// The id in a Delta table's metadata, if it was recorded.
pub(super) fn log_id(row: &TableRow) -> Option<&str> {
    let options = row.options.as_ref()?;
    let numbered = options.numbering.iter().map(|numbering| &numbering.table_id);
    let named = options.lineage.iter().map(|lineage| &lineage.table_id);
    numbered.chain(named).map(String::as_str).find(|id| !id.is_empty())
}

/// Whether recipients get a branch or tag of an Iceberg table, which has its own version numbers.
pub(super) fn serves_reference(row: &TableRow) -> bool {
    reference(row).is_some() || row.published.as_ref().is_some_and(|pin| pin.is_reference)
}

fn reference(row: &TableRow) -> Option<&str> {
    match (&row.source, &row.publishing.as_ref()?.mode) {
        (Some(table_row::Source::Uniform(_)), Some(Mode::Reference(name))) => Some(name),
        _ => None,
    }
}

/// Hashes what decides the meaning of a table's version numbers, apart from its [`log_id`].
fn source_digest(row: &TableRow) -> Bytes {
    let mut hasher = blake3::Hasher::new();
    let mut add = |part: &[u8]| {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    };
    match &row.source {
        Some(table_row::Source::Delta(delta)) => {
            add(delta.bucket.as_bytes());
            add(delta.location.as_bytes());
        }
        Some(table_row::Source::Uniform(source)) => {
            add(&source.table_uuid);
            add(&[u8::from(serves_reference(row))]);
            add(reference(row).unwrap_or_default().as_bytes());
        }
        None => {}
    }
    let columns =
        row.options.iter().flat_map(|options| &options.view).flat_map(|view| &view.columns);
    for column in columns.filter(|column| column.name != column.source) {
        add(column.name.as_bytes());
        add(column.source.as_bytes());
    }
    Bytes::copy_from_slice(&hasher.finalize().as_bytes()[..16])
}

pub(super) fn offset_of(change: &Change<'_>, row: &TableRow) -> VersionOffset {
    let history = change.counters.share_history.unwrap_or_default();
    let timeline = row.timeline.clone().unwrap_or_default();
    VersionOffset::of(history, &timeline, row.options.as_ref(), row.added_ms)
}

/// Gives a table an offset above `previous`.
pub(super) fn jump(change: &mut Change<'_>, previous: u64, row: &mut TableRow) {
    let Some(mut history) = history(change) else {
        return;
    };
    let timeline = row.timeline.get_or_insert_default();
    timeline.break_ms = change.now_ms();
    timeline.version_offset =
        version_offset::after(previous.max(history.fork_offset), timeline.break_ms);
    history.last_offset = history.last_offset.max(timeline.version_offset);
    change.counters.share_history = Some(history);
}

/// Numbers a row that replaces an earlier row of the same shared table.
pub(super) fn follow(change: &mut Change<'_>, old: &TableRow, row: &mut TableRow, is_break: bool) {
    let before = offset_of(change, old);
    if is_break {
        jump(change, before.get(), row);
    } else if are_recorded(change) && before.get() > 0 {
        let timeline = row.timeline.get_or_insert_default();
        timeline.version_offset = before.get();
        timeline.break_ms = before.break_ms;
    }
}

/// Notes that the restore of a table which has left its share has lost no version, but has given the commits new times.
pub(super) fn end_times(change: &mut Change<'_>, table_key: &[u8]) -> Result<(), Stop> {
    let former_key = key::former_table(table_key);
    if let Some(former) = change.lookup::<FormerTableRow>("former table", &former_key)? {
        let former = FormerTableRow { break_ms: change.now_ms(), ..former };
        change.put(&former_key, &former);
    }
    Ok(())
}

/// Makes whichever table gets this name next begin with a break.
pub(super) fn end_name(change: &mut Change<'_>, table_key: &[u8]) -> Result<(), Stop> {
    let former_key = key::former_table(table_key);
    let former: FormerTableRow = change.lookup("former table", &former_key)?.unwrap_or_default();
    change.put(&former_key, &FormerTableRow { source_digest: Bytes::new(), ..former });
    Ok(())
}

/// The tables that one share has had, while a command edits it.
pub(super) struct FormerTables {
    share: Uuid,
    /// Their number, once it was needed.
    count: Option<usize>,
}

impl FormerTables {
    pub(super) fn new(share: Uuid) -> Self {
        Self { share, count: None }
    }

    fn is_full(&mut self, change: &Change<'_>) -> Result<bool, Stop> {
        let count = match self.count {
            Some(count) => count,
            None => change.count(&key::uuid(key::FORMER_TABLE, self.share), FORMER_TABLES_MAX)?,
        };
        self.count = Some(count);
        Ok(count >= FORMER_TABLES_MAX)
    }

    /// Remembers a table that leaves the share.
    pub(super) fn remember(
        &mut self,
        change: &mut Change<'_>,
        table_key: &[u8],
        row: &TableRow,
    ) -> Result<(), Stop> {
        if !are_recorded(change) {
            return Ok(());
        }
        let former_key = key::former_table(table_key);
        if !change.exists(&former_key)? {
            if self.is_full(change)? {
                return Ok(());
            }
            self.count = self.count.map(|count| count + 1);
        }
        let offset = offset_of(change, row);
        let former = FormerTableRow {
            source_digest: source_digest(row),
            log_id: log_id(row).unwrap_or_default().to_owned(),
            version_offset: offset.get(),
            break_ms: offset.break_ms.max(offset.fork_ms),
            revision: change.counters.revision,
        };
        change.put(&former_key, &former);
        Ok(())
    }

    /// Numbers a table that is added. It continues the numbers of its name only if it is the table that had it last.
    pub(super) fn number(
        &mut self,
        change: &mut Change<'_>,
        share: &ShareRow,
        table_key: &[u8],
        row: &mut TableRow,
    ) -> Result<(), Stop> {
        let Some(history) = history(change) else {
            return Ok(());
        };
        let former: Option<FormerTableRow> =
            change.lookup("former table", &key::former_table(table_key))?;
        let Some(former) = former else {
            let fork_ms = history.fork_offset_ms.max(history.fork_ms);
            let may_be_lost =
                share.created_ms < fork_ms && change.now_ms() < fork_ms + SHARED_AGAIN_MS;
            let is_successor = offset_of(change, row).get() > 0;
            if may_be_lost || is_successor || self.is_full(change)? {
                jump(change, history.last_offset, row);
            }
            return Ok(());
        };
        let is_same = former.source_digest == source_digest(row)
            && (former.log_id.is_empty() || log_id(row).is_none_or(|id| id == former.log_id));
        if is_same && former.revision >= history.fork_revision {
            let timeline = row.timeline.get_or_insert_default();
            timeline.version_offset = former.version_offset;
            timeline.break_ms = former.break_ms;
        } else {
            jump(change, former.version_offset, row);
        }
        Ok(())
    }
}
