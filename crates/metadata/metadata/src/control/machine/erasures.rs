//! Orders to erase removed versions. They stay, so that a replica does them however long it was away.

use super::change::{Applied, Change, done};
use crate::control::keys as key;
use crate::control::rows::scan;
use lakeport_proto::control::{ErasureRow, PutErasure};

fn unite<T: Ord>(all: &mut Vec<T>, more: Vec<T>) {
    all.extend(more);
    all.sort();
    all.dedup();
}

pub(super) fn put(change: &mut Change<'_>, command: PutErasure) -> Applied {
    let mut row = command.row.unwrap_or_default();
    if row.id == 0 {
        // A time, so that ids also rise over a promotion or a restore.
        let now = change.now_ms();
        let later = scan(change.rows(), &[key::ERASURE], Some(&now.to_be_bytes()[..]), usize::MAX)?;
        let last = later.last().and_then(|(row_key, _)| row_key.last_chunk::<8>());
        row.id = last.map_or(now, |id| u64::from_be_bytes(*id)) + 1;
    }
    let row_key = key::number64(key::ERASURE, row.id);
    if let Some(there) = change.lookup::<ErasureRow>("erasure", &row_key)? {
        row.applied_ms = row.applied_ms.max(there.applied_ms);
        unite(&mut row.replicas, there.replicas);
        unite(&mut row.left, there.left);
        if let Some(there) = there.purge {
            let purge = row.purge.get_or_insert_default();
            purge.released_ms = purge.released_ms.max(there.released_ms);
            purge.is_collected |= there.is_collected;
            purge.is_done |= there.is_done;
            unite(&mut purge.nodes, there.nodes);
            unite(&mut purge.replicas, there.replicas);
        }
    }
    for id in command.forget {
        change.delete(&key::number64(key::ERASURE, id));
    }
    change.revise_no_area();
    change.put(&row_key, &row);
    Ok(done(row.id))
}
