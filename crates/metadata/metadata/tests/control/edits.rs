//! Preconditions, the record of edits, and scratch states.

use crate::levels::{BOUNDED_RETENTION, SHARE_RULE};
use crate::world::{T0, World, id, initialize};
use lakeport_metadata::control::edits::{EDIT_BYTES_MAX, Object};
use lakeport_metadata::control::{ControlMachine, Scratch, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{CreateShare, Edit, EditRow, Reason, SetSetting};
use lakeport_types::TimestampMs;
use prost::Message;

fn object() -> Object {
    Object::Setting("a".to_owned())
}

fn set(value: &str) -> Kind {
    Kind::SetSetting(SetSetting {
        key: "a".to_owned(),
        value: value.to_owned(),
        source: "admin".to_owned(),
        ..SetSetting::default()
    })
}

/// Also returns the revision of the setting.
fn world_at(level: u32) -> (World, u64) {
    let mut world = World::empty();
    let mut first = initialize();
    first.feature_level = level;
    for node in &mut first.nodes {
        node.feature_level = level;
    }
    world.done(Kind::Initialize(first));
    world.done(set("0"));
    let revision = world.view().revision_of(&object()).unwrap();
    (world, revision)
}

fn edit(command: Kind, required: u64, compared: u64, changes: &[&str]) -> Kind {
    Kind::Edit(Edit {
        command: ControlMachine::encode(command).into(),
        required_key: object().key().into(),
        based_on: basis_revision(required),
        record: Some(EditRow {
            key: object().key().into(),
            previous_revision: compared,
            changes: changes.iter().map(|line| (*line).to_owned()).collect(),
            ..EditRow::default()
        }),
    })
}

#[test]
fn an_edit_needs_its_revision_and_a_plain_command() {
    let first = world_at(SHARE_RULE).1;
    for (level, command, reason) in [
        (SHARE_RULE, edit(set("1"), first + 1, 0, &[]), Reason::StaleRevision),
        (SHARE_RULE, edit(edit(set("1"), 0, 0, &[]), 0, 0, &[]), Reason::InvalidCommand),
    ] {
        let outcome = world_at(level).0.view().try_preview(&command, TimestampMs(T0)).unwrap();
        assert_eq!(outcome.err().unwrap().reason(), reason);
    }
}

#[test]
fn only_an_unbroken_record_shows_that_nothing_has_changed() {
    let first = world_at(SHARE_RULE).1;
    let long = "x".repeat(EDIT_BYTES_MAX);
    for (between, is_complete, n_recorded) in [
        (edit(set("1"), first, first, &[]), true, 0),
        (edit(set("1"), first, first, &["changed"]), true, 1),
        (edit(set("1"), 0, first - 1, &[]), false, 0),
        (edit(set("1"), 0, first, &[&long]), false, 0),
        (set("1"), false, 0),
    ] {
        let (mut world, _) = world_at(SHARE_RULE);
        world.done(between);
        world.done(edit(set("2"), first + 1, first + 1, &[]));
        let since = |revision| world.view().edits_since(&object(), revision).unwrap();
        assert_eq!(
            (since(first).is_complete, since(first).recorded.len()),
            (is_complete, n_recorded)
        );
        assert!(since(first + 1).is_unchanged());
        assert!(!since(first + 3).is_unchanged());
    }
}

#[test]
fn a_scratch_state_accumulates_commands_and_leaves_earlier_views_alone() {
    let (world, first) = world_at(SHARE_RULE);
    let mut scratch = Scratch::new(&world.view());
    scratch.apply(set("1"), TimestampMs(T0)).unwrap();
    let earlier = scratch.view().clone();
    scratch.apply(set("2"), TimestampMs(T0)).unwrap();
    let views = [world.view(), earlier, scratch.view().clone()];
    assert_eq!(views.map(|view| view.revision_of(&object()).unwrap() - first), [0, 1, 2]);
}

#[test]
fn the_record_is_encoded_as_released() {
    let row = EditRow {
        key: object().key().into(),
        previous_revision: 1,
        revision: 2,
        edited_ms: 3,
        edited_by: "b".to_owned(),
        changes: vec!["c".to_owned()],
    };
    assert_eq!(row.encode_to_vec(), b"\x0a\x02\x20a\x10\x01\x18\x02\x20\x03\x2a\x01b\x32\x01c");
}

/// 0.3.0 proposed such an edit at a held level, and a replay of its log must have the same outcome.
#[test]
fn an_edit_of_a_command_above_the_level_is_refused() {
    let create = Kind::CreateShare(CreateShare {
        share_id: id(1),
        name: "sales".to_owned(),
        prunes_before_copy: true,
        ..CreateShare::default()
    });
    let command =
        Kind::Edit(Edit { command: ControlMachine::encode(create).into(), ..Edit::default() });
    world_at(BOUNDED_RETENTION - 1).0.refused(command.clone(), Reason::WrongState);
    world_at(BOUNDED_RETENTION).0.done(command);
}
