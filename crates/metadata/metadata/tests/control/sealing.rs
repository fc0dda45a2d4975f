//! Rotation of the sealing key.

use crate::world::World;
use bytes::Bytes;
use lakeport_metadata::control::ControlMachine;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::resealed_secret::Place;
use lakeport_proto::control::{
    PutSealedSecret, RaiseFeatureLevel, Reason, ResealSecrets, ResealedSecret, Sealed,
    StartIncarnation,
};
use prost::Message;

fn at_level_9() -> World {
    let mut world = World::bootstrapped();
    world.done(Kind::StartIncarnation(StartIncarnation {
        node_id: 1,
        feature_level: 9,
        ..StartIncarnation::default()
    }));
    let raise = RaiseFeatureLevel { feature_level: 9 };
    world.done(Kind::RaiseFeatureLevel(raise));
    world
}

fn start(key_id: &str) -> ResealSecrets {
    ResealSecrets {
        key_id: key_id.to_owned(),
        former_key_id: "1".to_owned(),
        nodes: vec![1],
        ..ResealSecrets::default()
    }
}

fn put(key_id: &str) -> Kind {
    Kind::PutSealedSecret(PutSealedSecret {
        name: "x".to_owned(),
        secret: Some(Sealed { key_id: key_id.to_owned(), ciphertext: Bytes::from_static(b"put") }),
        based_on: None,
    })
}

fn step(revision: u64, ciphertext: &'static str, is_last: bool) -> Kind {
    Kind::ResealSecrets(ResealSecrets {
        key_id: "2".to_owned(),
        secrets: vec![ResealedSecret {
            place: Some(Place::Name("x".to_owned())),
            revision,
            ciphertext: Bytes::from_static(ciphertext.as_bytes()),
        }],
        is_last,
        ..ResealSecrets::default()
    })
}

#[test]
fn a_rotation_needs_every_node_and_excludes_others() {
    let mut world = at_level_9();
    let without_nodes = ResealSecrets { nodes: Vec::new(), ..start("2") };
    world.refused(Kind::ResealSecrets(without_nodes), Reason::WrongState);
    world.done(Kind::ResealSecrets(start("2")));
    world.refused(Kind::ResealSecrets(start("3")), Reason::StaleRevision);
    let next = ResealSecrets { former_key_id: "2".to_owned(), ..start("3") };
    world.refused(Kind::ResealSecrets(next), Reason::StaleRevision);
    world.refused(put("1"), Reason::StaleRevision);
    world.done(put("2"));
}

#[test]
fn a_secret_is_resealed_once_and_only_if_unchanged() {
    let mut world = at_level_9();
    let revision = world.done(put("1"));
    world.done(Kind::ResealSecrets(start("2")));
    let mut check = |command, expected: (&str, &str)| {
        world.done(command);
        let row = world.view().sealed_secret("x").unwrap().unwrap();
        assert_eq!(row.sealed_by, expected.0);
        assert_eq!(row.sealed_secret, expected.1.as_bytes());
        assert_eq!(row.revision, revision);
    };
    check(step(revision - 1, "stale", false), ("1", "put"));
    check(step(revision, "first", false), ("2", "first"));
    check(step(revision, "second", true), ("2", "first"));
    // A late step does not reopen the rotation.
    check(step(revision, "late", false), ("2", "first"));
    assert!(world.view().sealing_key().unwrap().is_complete);
}

#[test]
fn command_and_row_keep_their_encoding() {
    let hex = |bytes: Vec<u8>| -> String { bytes.iter().map(|b| format!("{b:02x}")).collect() };
    let command = Kind::ResealSecrets(start("2"));
    let encoded = ControlMachine::encode(command.clone());
    assert_eq!(hex(encoded), "08019a02090a01321201311a0101");
    let encoded = ControlMachine::encode(step(7, "c", true));
    assert_eq!(hex(encoded), "08019a020f0a013222081a017820072a01632801");
    let mut world = at_level_9();
    world.done(command);
    let row = world.view().sealing_key().unwrap();
    assert_eq!(world.rows.0[&vec![0x23]], row.encode_to_vec());
}
