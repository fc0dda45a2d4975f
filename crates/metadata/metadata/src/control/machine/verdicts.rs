//! Verdicts on the files that have ended a worker process, so that no node tries them again.

use super::change::{Applied, Change, done};
use crate::control::keys as key;
use lakeport_proto::control::VerdictRow;

/// Beyond so many, the oldest verdict is forgotten. Its file then ends one more worker.
const VERDICTS_MAX: usize = 1_000;

pub(super) fn put(change: &mut Change<'_>, row: VerdictRow) -> Applied {
    let row_key = key::hash(key::VERDICT, &row.id);
    if !change.exists(&row_key)? {
        let all = change.all::<VerdictRow>("verdict", key::VERDICT)?;
        if all.len() >= VERDICTS_MAX
            && let Some(oldest) = all.iter().min_by_key(|row| row.revision)
        {
            change.delete(&key::hash(key::VERDICT, &oldest.id));
        }
    }
    let revision = change.revise_no_area();
    change.put(&row_key, &VerdictRow { revision, ..row });
    Ok(done(revision))
}
