//! Bytes that are written again take the place of the former ones.

use super::harness::*;
use super::multipart::{commit, complete, create, striped_part};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::*;

fn copy(g: &mut Group, from: &Committed, to: &str) {
    let nonce = g.nonce();
    g.ok(Command::CopyVersion(CopyVersion {
        source_bucket_id: BUCKET,
        source_key: "a".into(),
        source_commit_order: from.commit_order,
        bucket_id: BUCKET,
        range_epoch: 1,
        key: to.into(),
        object: Some(ObjectVersion { nonce, ..ObjectVersion::default() }),
        ..CopyVersion::default()
    }));
}

#[test]
fn a_version_keeps_all_but_its_bytes() {
    let mut g = Group::new();
    g.set_versioning(BUCKET, Versioning::Enabled);
    let (first, former) = g.put("a", "e");
    let newest = g.put("a", "f").0;
    let lookup = |g: &Group, id: &str| match g.lookup(BUCKET, "a", id) {
        Answer::Object(object) => object,
        answer => panic!("{answer:?}"),
    };
    let before = lookup(&g, &first.version_id);
    let found = g.bodies(BUCKET, 1);
    let orders: Vec<u64> = found.iter().map(|body| body.commit_order).collect();
    assert_eq!(orders, [newest.commit_order, first.commit_order]);

    let body = &found[1];
    let write = g.write();
    let command = move_command(BUCKET, body, write.clone());
    g.ok(command.clone());
    let striped = Some(body::Kind::Striped(write.clone()));
    let expected = ObjectVersion { body: Some(Body { kind: striped }), ..before };
    assert_eq!(lookup(&g, &first.version_id), expected);
    assert_eq!(g.state(&former), WriteState::Garbage);
    let rows = g.snapshot_rows();
    g.ok(command);
    assert_eq!(g.snapshot_rows(), rows, "again is no news");

    // Who saw the former bytes is late, and so is who writes below the fence.
    let late = g.write();
    let of_former = move_command(BUCKET, body, late.clone());
    g.refused(of_former, Reason::SourceGone);
    assert_eq!(g.state(&late), WriteState::InFlight);
    g.ok(Command::RenewEpoch(RenewEpoch { incarnation: 1, lowest_in_flight: u64::MAX }));
    let body = &g.bodies(BUCKET, 9)[1];
    let old = move_command(BUCKET, body, late);
    g.refused(old, Reason::BelowFence);
    let command = move_command(BUCKET, body, g.write_of_epoch(2));
    g.delete("a", &first.version_id);
    g.refused(command, Reason::SourceGone);
}

#[test]
fn copies_share_the_new_bytes_too() {
    let mut g = Group::new();
    let (source, former) = g.put("a", "e");
    copy(&mut g, &source, "b");
    copy(&mut g, &source, "c");
    let found = g.bodies(BUCKET, 100);
    assert!(found.iter().all(|body| body.n_holders == 3));
    let write = g.write();
    for body in &found[..2] {
        g.ok(move_command(BUCKET, body, write.clone()));
    }
    assert_eq!(g.state(&former), WriteState::Referenced);
    g.delete("a", "");
    assert_eq!(g.state(&write), WriteState::Referenced);
    g.delete("b", "");
    // Nobody holds them any more, so the last copy can't have them.
    assert_eq!(g.state(&write), WriteState::Garbage);
    g.refused(move_command(BUCKET, &found[2], write), Reason::SourceGone);
    let write = g.write();
    g.ok(move_command(BUCKET, &found[2], write));
    assert_eq!(g.state(&former), WriteState::Garbage);
}

#[test]
fn parts_move_one_by_one() {
    let mut g = Group::new();
    g.ok(Command::CreateUpload(create(1)));
    let writes = [g.write(), g.write(), g.write()];
    for (number, write) in (1..).zip(&writes) {
        g.ok(commit(1, striped_part(number, "e", write)));
    }
    let command = complete(1, &[(1, "e"), (2, "e"), (3, "e")]);
    g.ok(Command::CompleteUpload(command));
    let found = g.bodies(BUCKET, 1);
    let offsets: Vec<(u32, u64)> = found.iter().map(|b| (b.part_number, b.start)).collect();
    assert_eq!(offsets, [(1, 0), (2, 10), (3, 20)]);

    let write = g.write();
    g.ok(move_command(BUCKET, &found[1], write.clone()));
    let states = writes.each_ref().map(|write| g.state(write));
    use WriteState::{Garbage, Referenced};
    assert_eq!(states, [Referenced, Garbage, Referenced]);
    let held = g.bodies(BUCKET, 1).into_iter().map(|b| b.write.unwrap());
    let expected = [&writes[0], &write, &writes[2]].map(Clone::clone);
    assert_eq!(held.collect::<Vec<_>>(), expected);
    // Not as a whole, and no part that is not there.
    for wrong in [
        StoredBody { part_number: 0, ..found[0].clone() },
        StoredBody { start: 5, ..found[0].clone() },
    ] {
        let command = move_command(BUCKET, &wrong, g.write());
        g.refused(command, Reason::SourceGone);
    }
}

#[test]
fn a_part_of_an_upload_moves_unless_it_was_replaced_or_completed() {
    let mut g = Group::new();
    g.ok(Command::CreateUpload(create(1)));
    let former = [g.write(), g.write(), g.write()];
    for (number, write) in (1..).zip(&former) {
        g.ok(commit(1, striped_part(number, "e", write)));
    }
    assert!(g.bodies(BUCKET, 1).is_empty());
    let found = g.list_bodies(BUCKET, 1, true);
    let moved = g.write();
    let replacement = g.write();
    let late = g.write();
    g.ok(move_command(BUCKET, &found[0], moved.clone()));
    assert_eq!(g.state(&former[0]), WriteState::Garbage);
    g.ok(commit(1, striped_part(2, "e", &replacement)));
    g.refused(move_command(BUCKET, &found[1], late.clone()), Reason::SourceGone);
    g.ok(Command::CompleteUpload(complete(1, &[(1, "e"), (2, "e"), (3, "e")])));
    g.refused(move_command(BUCKET, &found[2], late), Reason::NoSuchUpload);
    let held: Vec<_> = g.bodies(BUCKET, 1).into_iter().map(|body| body.write.unwrap()).collect();
    assert_eq!(held, [moved, replacement, former[2].clone()]);
}

#[test]
fn a_fenced_placement_group_stays_empty_once_its_last_holder_is_gone() {
    let mut g = Group::new();
    let all = PlacementGroups { ids: (0..N_PLACEMENT_GROUPS).collect() };
    let occupied = |g: &Group| match g.query(query::Kind::FindOccupied(all.clone())) {
        Answer::Occupied(found) => found.ids,
        answer => panic!("{answer:?}"),
    };
    let (source, write) = g.put("a", "e");
    g.ok(Command::CreateUpload(create(1)));
    g.ok(Command::FenceGroups(all.clone()));

    // Neither the fence of a rebuild nor a newer epoch opens it again.
    let late = Striped { group_epoch: 9, ..g.write() };
    let placement_group = late.placement_group;
    g.ok(Command::FencePlacement(FencePlacement { placement_group, group_epoch: 2 }));
    let put = Command::CommitVersion(g.put_command("late", "e", &late));
    let moved = move_command(BUCKET, &g.bodies(BUCKET, 9)[0], late.clone());
    for command in [put, moved, commit(1, striped_part(1, "e", &late))] {
        g.refused(command, Reason::BelowFence);
    }

    copy(&mut g, &source, "b");
    g.delete("a", "");
    assert_eq!(occupied(&g), [write.placement_group]);
    g.delete("b", "");
    assert!(occupied(&g).is_empty());
}

#[test]
fn reopening_a_placement_group_undoes_no_later_fence() {
    let mut g = Group::new();
    let write = Striped { group_epoch: 3, ..g.write() };
    let placement_group = write.placement_group;
    let close = Command::FenceGroups(PlacementGroups { ids: vec![placement_group] });
    let raise = Command::FencePlacement(FencePlacement { placement_group, group_epoch: 3 });
    let reopening = |g: &Group| match g.query(query::Kind::ListClosedFences(0)) {
        Answer::ClosedFences(mut page) => {
            page.fences[0].group_epoch = 3;
            Command::ReopenGroups(page)
        }
        answer => panic!("{answer:?}"),
    };
    g.ok(close.clone());
    for meanwhile in [vec![reopening(&g), close.clone()], vec![close], vec![raise]] {
        let delayed = reopening(&g);
        for command in meanwhile {
            g.ok(command);
        }
        g.ok(delayed);
        let put = Command::CommitVersion(g.put_command("a", "e", &write));
        g.refused(put, Reason::BelowFence);
    }

    g.ok(reopening(&g));
    let stale = g.put_command("a", "e", &Striped { group_epoch: 2, ..write.clone() });
    g.refused(Command::CommitVersion(stale), Reason::BelowFence);
    let put = g.put_command("a", "e", &write);
    g.ok(Command::CommitVersion(put));
}
