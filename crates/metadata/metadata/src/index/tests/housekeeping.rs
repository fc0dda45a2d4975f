//! What is kept for a while goes away again, a little with each command.

use super::harness::*;
use super::multipart::{commit, complete, create, striped_part};
use crate::index::limits::{PART_ROWS_PER_COMMAND, RELEASED_SET_TTL_MS};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;

const MANY: u32 = 40;

/// An object of 40 parts under the key `k`, and its writes.
fn multipart(g: &mut Group, n: u8, complete_it: bool) -> Vec<Striped> {
    g.ok(Command::CreateUpload(create(n)));
    let etags: Vec<String> = (1..=MANY).map(|n| format!("e{n}")).collect();
    let mut writes = Vec::new();
    for (number, etag) in (1..).zip(&etags) {
        let write = g.write();
        g.ok(commit(n, striped_part(number, etag, &write)));
        writes.push(write);
    }
    if complete_it {
        let named: Vec<(u32, &str)> = (1..).zip(etags.iter().map(String::as_str)).collect();
        g.ok(Command::CompleteUpload(complete(n, &named)));
    }
    writes
}

fn parts(g: &Group) -> Answer {
    g.query(Query::PartsOfRange(PartsOfRange {
        bucket_id: BUCKET,
        upload_id: vec![1; 16].into(),
        start: 0,
        end: u64::MAX,
        ..PartsOfRange::default()
    }))
}

fn n_parts(g: &Group) -> usize {
    match parts(g) {
        Answer::Parts(page) => page.parts.len(),
        Answer::Missing(_) => 0,
        answer => panic!("{answer:?}"),
    }
}

fn n_garbage(g: &Group, writes: &[Striped]) -> usize {
    let n = writes.iter().filter(|write| g.state(write) == WriteState::Garbage).count();
    assert_eq!(g.status().n_garbage, n as u64);
    n
}

/// Any command that is applied.
fn tick(g: &mut Group) {
    g.delete("nothing", "");
}

fn collect(g: &mut Group) {
    g.ok(Command::DropGarbage(DropGarbage::default()));
}

/// A thousand deletes in one entry, of objects of thousands of parts each, must not become one batch
/// of rows that no store takes. So each command releases a few.
#[test]
fn parts_of_a_removed_object_are_released_a_few_at_a_time() {
    let mut g = Group::new();
    let writes = multipart(&mut g, 1, true);
    g.delete("k", "");
    assert_eq!(n_garbage(&g, &writes), PART_ROWS_PER_COMMAND);
    assert_eq!(g.status().n_releasing, 1);
    tick(&mut g);
    assert_eq!(n_garbage(&g, &writes), 2 * PART_ROWS_PER_COMMAND);
    let held: Vec<WriteState> = writes.iter().map(|write| g.state(write)).collect();
    assert_eq!(held.last(), Some(&WriteState::Referenced));
    tick(&mut g);
    assert_eq!(n_garbage(&g, &writes), writes.len());
    assert_eq!(g.status().n_releasing, 0);
    assert_eq!(n_parts(&g), writes.len());
}

#[test]
fn parts_of_an_aborted_upload_are_released_a_few_at_a_time() {
    let mut g = Group::new();
    let writes = multipart(&mut g, 1, false);
    g.ok(Command::AbortUpload(AbortUpload {
        bucket_id: BUCKET,
        key: "k".into(),
        upload_id: vec![1; 16].into(),
    }));
    assert_eq!(n_garbage(&g, &writes), PART_ROWS_PER_COMMAND);
    g.refused(Command::CreateUpload(create(1)), Reason::InvalidCommand);
    collect(&mut g);
    assert_eq!(n_garbage(&g, &writes), writes.len());
    assert_eq!(g.status().n_releasing, 0);
}

/// The object goes while parts that its Complete did not name are still on their way out.
#[test]
fn unnamed_parts_and_the_set_go_one_after_the_other() {
    let mut g = Group::new();
    let writes = multipart(&mut g, 1, false);
    let etags: Vec<String> = (1..=MANY / 2).map(|n| format!("e{}", 2 * n)).collect();
    let named: Vec<(u32, &str)> =
        (1..=MANY / 2).map(|n| 2 * n).zip(etags.iter().map(String::as_str)).collect();
    g.ok(Command::CompleteUpload(complete(1, &named)));
    assert_eq!(n_garbage(&g, &writes), PART_ROWS_PER_COMMAND);
    assert!(matches!(g.query(Query::ListGarbage(ListGarbage::default())),
        Answer::Garbage(page) if page.releasing));
    // This one releases the last 4 unnamed and the first 12 named parts.
    g.delete("k", "");
    assert_eq!(n_garbage(&g, &writes), 2 * PART_ROWS_PER_COMMAND);
    collect(&mut g);
    assert_eq!(n_garbage(&g, &writes), writes.len());
    assert_eq!(g.status().n_releasing, 0);
    assert_eq!(n_parts(&g), named.len());
}

/// A read that began before the object was overwritten still finds its parts; later the rows go.
#[test]
fn parts_of_a_removed_object_stay_readable_for_a_while() {
    let mut g = Group::new();
    let writes = multipart(&mut g, 1, true);
    g.delete("k", "");
    collect(&mut g);
    g.now_ms += RELEASED_SET_TTL_MS - 1;
    tick(&mut g);
    assert_eq!(n_parts(&g), writes.len());
    g.now_ms += 1;
    tick(&mut g);
    assert_eq!(n_parts(&g), writes.len() - PART_ROWS_PER_COMMAND);
    for _ in 0..3 {
        tick(&mut g);
    }
    assert_eq!(n_parts(&g), 0);
    assert!(matches!(parts(&g), Answer::Missing(m) if m.reason() == Reason::NoSuchUpload));
    // The group, the incarnation of the node, and the bucket; and the writes, which are garbage.
    assert_eq!(g.snapshot_rows().len(), 3 + 2 * writes.len());
}

/// A drive that is down keeps its garbage waiting, but not what was queued behind it.
#[test]
fn garbage_is_listed_from_a_cursor() {
    let mut g = Group::new();
    for _ in 0..5 {
        g.put("k", "e");
        g.now_ms += 1;
    }
    g.ok(Command::RenewEpoch(RenewEpoch { incarnation: 1, lowest_in_flight: u64::MAX }));
    let all = g.garbage(0);
    assert_eq!(all.len(), 4);
    for (n, item) in all.iter().enumerate() {
        let rest = g.query(Query::ListGarbage(ListGarbage {
            now_ms: g.now_ms,
            grace_ms: 0,
            max: 10,
            after_queued_ms: item.queued_ms,
            after_write_id: item.write.as_ref().unwrap().write_id.clone(),
        }));
        assert!(matches!(rest, Answer::Garbage(page) if page.items == all[n + 1..]));
    }
}

/// A page says itself where the next one begins: it may hold nothing, though it passed by writes
/// that may still be committed.
#[test]
fn pages_of_garbage_follow_one_another() {
    let mut g = Group::new();
    for _ in 0..7 {
        g.put("k", "e");
        g.now_ms += 1;
    }
    g.ok(Command::RenewEpoch(RenewEpoch { incarnation: 1, lowest_in_flight: u64::MAX }));
    let all = g.garbage(0);
    for max in 1..=all.len() + 1 {
        let mut ask = ListGarbage {
            now_ms: g.now_ms,
            max: u32::try_from(max).unwrap(),
            ..ListGarbage::default()
        };
        let mut found = Vec::new();
        loop {
            let Answer::Garbage(page) = g.query(Query::ListGarbage(ask.clone())) else {
                panic!("no garbage");
            };
            assert_eq!(page.truncated, !page.next_write_id.is_empty());
            found.extend(page.items);
            if !page.truncated {
                break;
            }
            ask.after_queued_ms = page.next_queued_ms;
            ask.after_write_id = page.next_write_id;
        }
        assert_eq!(found, all, "pages of {max}");
    }
}

/// Two sets released one after the other both go, whatever order their rows have.
#[test]
fn released_sets_queue_up() {
    let mut g = Group::new();
    for n in [9, 1, 5] {
        g.ok(Command::CreateUpload(create(n)));
        let write = g.write();
        g.ok(commit(n, striped_part(1, "e", &write)));
        g.ok(Command::CompleteUpload(complete(n, &[(1, "e")])));
        g.now_ms += 1;
    }
    g.delete("k", "");
    let before = g.snapshot_rows().len();
    g.now_ms += RELEASED_SET_TTL_MS;
    for _ in 0..8 {
        g.delete("nothing", "");
    }
    // Of each: set, place in the queue, part row, remembered Complete, and when to forget it.
    assert_eq!(g.snapshot_rows().len(), before - 3 * 5);
}
