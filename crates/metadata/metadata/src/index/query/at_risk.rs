//! The heal backlog, the least redundant writes first.

use crate::ApplyError;
use crate::index::keys::{self, table};
use crate::index::limits::MAX_PAGE;
use crate::index::rows::{read_message, scan_from};
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{ListAtRisk, Reference, ReferencePage};
use lakeport_types::WriteId;

/// One seek for each write that is returned, so listing the classes does not depend on their sizes.
pub(super) fn run(rows: &dyn Rows, q: &ListAtRisk) -> Result<AnswerKind, ApplyError> {
    let max = usize::try_from(q.max).map_or(MAX_PAGE, |max| max.clamp(1, MAX_PAGE));
    let mut from = match &q.after {
        Some(write) if write.write_id.is_empty() => keys::at_risk(write),
        Some(write) => behind(keys::at_risk(write), q.one_per_class),
        None => vec![table::AT_RISK],
    };
    let mut page = ReferencePage::default();
    loop {
        let next = scan_from(rows, &from, &[table::AT_RISK]).next();
        let Some((key, _)) = next.transpose()? else {
            break;
        };
        if page.items.len() == max {
            page.truncated = true;
            break;
        }
        let corrupt = || ApplyError::corrupt_row("at-risk row", &key);
        let id = key.last_chunk::<{ WriteId::ENCODED_LEN }>();
        let id = id.and_then(|id| WriteId::from_bytes(id));
        let write_key = keys::write(&id.ok_or_else(corrupt)?);
        let row: Option<Reference> = read_message(rows, &write_key, "write row")?;
        let row = row.filter(|row| row.n_holders > 0);
        page.items.push(row.ok_or_else(corrupt)?);
        from = behind(key.to_vec(), q.one_per_class);
    }
    Ok(AnswerKind::References(page))
}

/// The first key behind a row, or behind all rows of its class.
fn behind(mut key: Vec<u8>, skips_class: bool) -> Vec<u8> {
    if skips_class && let Some(id) = key.last_chunk_mut::<{ WriteId::ENCODED_LEN }>() {
        id.fill(0xff);
    }
    key.push(0);
    key
}
