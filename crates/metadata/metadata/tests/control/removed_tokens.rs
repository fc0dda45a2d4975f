//! What is remembered of removed tokens, and previews of commands.

use crate::levels::PROTECTION;
use crate::world::{T0, World, create_share, create_token, hash, id, initialize, uuid};
use bytes::Bytes;
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::control::limits::REMOVED_TOKENS_MAX;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{CreateRecipient, CreateToken, RemoveRecipient, RemoveToken};
use lakeport_types::TimestampMs;

/// With the share 1, and the recipient 7.
fn world_at(level: u32) -> World {
    let mut world = World::empty();
    let mut first = initialize();
    first.feature_level = level;
    for node in &mut first.nodes {
        node.feature_level = level;
    }
    world.done(Kind::Initialize(first));
    world.done(create_share(1, "sales", Vec::new()));
    world.done(Kind::CreateRecipient(CreateRecipient {
        recipient_id: id(7),
        name: "acme".to_owned(),
        description: String::new(),
    }));
    world
}

fn create(token: u128) -> Kind {
    Kind::CreateToken(CreateToken {
        recipient_id: id(7),
        share_id: Bytes::new(),
        ..create_token(token, 1)
    })
}

fn remove(token: u128) -> Kind {
    Kind::RemoveToken(RemoveToken { token_id: id(token) })
}

#[test]
fn a_removed_token_names_its_removed_recipient_from_level_11_on() {
    for (level, expected) in [(PROTECTION - 1, None), (PROTECTION, Some("acme"))] {
        let mut world = world_at(level);
        world.done(create(20));
        world.done(Kind::RemoveRecipient(RemoveRecipient { recipient_id: id(7), based_on: None }));
        let view = world.view();
        assert_eq!(view.token_by_hash(&hash(20)).unwrap(), None);
        for known_by in [&hash(20)[..], uuid(20).as_bytes()] {
            let found = view.removed_token(known_by).unwrap();
            assert_eq!(found.and_then(|token| token.name).as_deref(), expected);
        }
    }
}

#[test]
fn only_the_latest_removed_tokens_are_remembered() {
    let mut world = world_at(PROTECTION);
    let max = u128::from(REMOVED_TOKENS_MAX);
    for token in 100..102 + max {
        for command in [create(token), remove(token)] {
            world.apply_bytes(&ControlMachine::encode(command));
        }
    }
    let view = world.view();
    let is_known = |token| {
        let found = view.removed_token(uuid(token).as_bytes());
        found.unwrap().is_some()
    };
    assert!(!is_known(101) && is_known(102) && is_known(101 + max));
    let n_rows = world.rows.0.range(vec![0x68]..vec![0x6a]).count();
    assert_eq!(n_rows as u128, 3 * max);
}

#[test]
fn a_preview_equals_the_applied_command_and_changes_nothing() {
    let mut world = world_at(PROTECTION);
    let now = TimestampMs(T0);
    let before = world.view();
    assert!(before.preview(&remove(20), now).unwrap().is_none());
    let previewed = before.preview(&create(20), now).unwrap().unwrap();
    assert_eq!(before.tokens_of_recipient(uuid(7)).unwrap(), []);
    world.done(create(20));
    let tokens = world.view().tokens_of_recipient(uuid(7)).unwrap();
    assert_eq!(tokens.len(), 1);
    assert_eq!(previewed.tokens_of_recipient(uuid(7)).unwrap(), tokens);
}
