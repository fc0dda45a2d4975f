//! The list of promises that a shared table has made to its readers.

use super::limits::PROMISES_MAX;
use super::view::PROMISE_RENEWALS;
use bytes::Bytes;
use lakeport_proto::control::{Promise, PromiseKind, RecordRead};

/// A reader's promises of one kind in one history window. Those that are made in quicker succession are merged.
const PROMISES_PER_READER: usize = 4;
/// Every request for a table decodes its promises. Further ones name no reader, so they last while the share has any.
const NAMED_PROMISES_MAX: usize = 256;

/// Whether a promise of this kind covers the files of its first version, but not those of later ones.
pub(super) fn is_of_snapshot(kind: PromiseKind) -> bool {
    matches!(kind, PromiseKind::Snapshot | PromiseKind::IcebergLoad)
}

/// Promises the versions from one on for `kept_ms`, to any recipient.
pub(super) fn promise(all: &mut Vec<Promise>, first_version: u64, now_ms: u64, kept_ms: u64) {
    let new = Promise { first_version, made_ms: now_ms, renewed_ms: now_ms, ..Promise::default() };
    merge(all, new, kept_ms, PROMISES_MAX);
}

/// Adds to the promises of one reader and kind, which stay sorted by version and by time.
fn merge(all: &mut Vec<Promise>, new: Promise, kept_ms: u64, max: usize) {
    let now_ms = new.made_ms;
    all.retain(|old| old.first_version < new.first_version && old.renewed_ms + kept_ms > now_ms);
    let is_full = all.len() >= max;
    match all.last_mut() {
        Some(last) if is_full || last.made_ms + kept_ms / max as u64 > now_ms => {
            last.renewed_ms = last.renewed_ms.max(now_ms);
        }
        _ => all.push(new),
    }
}

fn add(all: &mut Vec<Promise>, mut new: Promise, kept_ms: u64) {
    if all.len() >= NAMED_PROMISES_MAX {
        new.reader = Bytes::new();
        if is_of_snapshot(new.kind()) {
            new.set_kind(PromiseKind::AllFiles);
        }
    }
    let mut own: Vec<_> =
        all.extract_if(.., |old| old.reader == new.reader && old.kind == new.kind).collect();
    if is_of_snapshot(new.kind()) {
        own.retain(|old| old.first_version != new.first_version);
        own.push(new);
    } else {
        let max = if new.reader.is_empty() { PROMISES_MAX } else { PROMISES_PER_READER };
        merge(&mut own, new, kept_ms, max);
    }
    all.append(&mut own);
}

fn is_for(promise: &Promise, read: &RecordRead) -> bool {
    promise.reader.is_empty() || promise.reader == read.reader
}

fn is_withdrawn(promise: &Promise, read: &RecordRead) -> bool {
    promise.reader == read.reader
        && promise.kind() == PromiseKind::IcebergLoad
        && promise.first_version < read.loads_from
}

/// The position of the promise that a waiting stream renews.
fn last_of(all: &[Promise], read: &RecordRead) -> Option<usize> {
    (0..all.len()).filter(|at| is_for(&all[*at], read)).max_by_key(|at| all[*at].first_version)
}

pub(super) fn record(all: &mut Vec<Promise>, read: &RecordRead, kept_ms: u64) {
    let now_ms = read.now_ms;
    if let Some(first_version) = read.first_version {
        all.retain(|old| old.renewed_ms + kept_ms > now_ms && !is_withdrawn(old, read));
        let reader = read.reader.clone();
        let kind = read.kind;
        add(
            all,
            Promise { first_version, made_ms: now_ms, renewed_ms: now_ms, reader, kind },
            kept_ms,
        );
    }
    if let Some(last) = last_of(all, read).filter(|_| read.renews) {
        all[last].renewed_ms = all[last].renewed_ms.max(now_ms);
    }
}

/// Whether recording a read would change too little to be worth a command.
pub fn is_recorded(all: &[Promise], read: &RecordRead) -> bool {
    let is_recent = |time_ms: u64, part: u64| time_ms + read.window_ms / part > read.now_ms;
    let Some(first) = read.first_version else {
        return last_of(all, read)
            .is_none_or(|last| is_recent(all[last].renewed_ms, PROMISE_RENEWALS));
    };
    let covers = |old: &Promise| match old.kind() {
        kind if is_of_snapshot(kind) => old.kind == read.kind && old.first_version == first,
        kind => {
            (kind == PromiseKind::AllFiles || old.kind == read.kind) && old.first_version <= first
        }
    };
    // A later version begins a new promise once it would no longer be merged, so that the earlier one can end.
    let own = || all.iter().filter(|old| is_for(old, read) && covers(old));
    let is_full = own().count() >= PROMISES_PER_READER && !read.reader.is_empty();
    let is_current = |old: &Promise| {
        is_recent(old.renewed_ms, PROMISE_RENEWALS)
            && (is_full || is_recent(old.made_ms, PROMISES_PER_READER as u64 - 1))
    };
    own().any(is_current) && !all.iter().any(|old| is_withdrawn(old, read))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: u64 = 720;

    /// Returns whether it took a command.
    fn read(
        all: &mut Vec<Promise>,
        reader: u16,
        kind: PromiseKind,
        version: u64,
        now_ms: u64,
    ) -> bool {
        let read = RecordRead {
            reader: reader.to_be_bytes().to_vec().into(),
            kind: kind.into(),
            first_version: Some(version),
            loads_from: version.saturating_sub(1),
            window_ms: WINDOW,
            now_ms,
            ..RecordRead::default()
        };
        let is_new = !is_recorded(all, &read);
        if is_new {
            record(all, &read, WINDOW + WINDOW / PROMISE_RENEWALS);
        }
        is_new
    }

    #[test]
    fn many_readers_keep_the_window_in_bounded_space_and_with_few_commands() {
        for n_readers in [1, 100] {
            let mut all = Vec::new();
            let mut n_commands = 0;
            for now in (0..4 * WINDOW).step_by(3) {
                for reader in 0..n_readers {
                    n_commands += u64::from(read(&mut all, reader, PromiseKind::Changes, now, now));
                }
                let own = all.iter().filter(|one| one.reader.iter().all(|byte| *byte == 0));
                let first = own.map(|one| one.first_version).min().unwrap();
                assert!(
                    (now.saturating_sub(2 * WINDOW)..=now.saturating_sub(WINDOW)).contains(&first),
                    "{first} at {now}"
                );
                assert!(all.len() <= NAMED_PROMISES_MAX + PROMISES_MAX);
            }
            assert!(n_commands <= u64::from(n_readers) * 8 * PROMISE_RENEWALS, "{n_commands}");
        }
    }

    #[test]
    fn a_load_withdraws_only_the_earlier_loads_of_its_reader() {
        let mut all = Vec::new();
        read(&mut all, 1, PromiseKind::Snapshot, 1, 0);
        read(&mut all, 2, PromiseKind::IcebergLoad, 2, 0);
        for version in 3..9 {
            read(&mut all, 1, PromiseKind::IcebergLoad, version, 0);
        }
        assert_eq!(Vec::from_iter(all.iter().map(|one| one.first_version)), [1, 2, 7, 8]);
    }
}
