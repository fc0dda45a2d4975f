//! Settings, URL signing keys and sealed secrets.

use crate::world::{World, sealed};
use lakeport_metadata::control::limits::{SETTING_BYTES_MAX, SETTING_HISTORY, SIGNING_KEYS_MAX};
use lakeport_metadata::control::{basis_absent, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AddSigningKey, Basis, PutSealedSecret, Reason, RemoveSigningKey, SetSetting,
    SetSigningKeyState, SigningKeyState,
};

fn set(key: &str, value: &str, based_on: Option<Basis>) -> Kind {
    Kind::SetSetting(SetSetting {
        key: key.to_owned(),
        value: value.to_owned(),
        source: "admin".to_owned(),
        changed_by: "root".to_owned(),
        based_on,
        ..SetSetting::default()
    })
}

fn unset(key: &str) -> Kind {
    Kind::SetSetting(SetSetting {
        key: key.to_owned(),
        unset: true,
        source: "admin".to_owned(),
        ..SetSetting::default()
    })
}

#[test]
fn settings_remember_what_they_were() {
    let mut world = World::bootstrapped();
    let first = world.done(set("a/b", "0", basis_absent()));
    world.refused(set("a/b", "1", basis_absent()), Reason::AlreadyExists);
    assert_eq!(world.done(set("a/b", "0", None)), first, "the same value is no change");
    for n in 1..=SETTING_HISTORY + 3 {
        world.done(set("a/b", &n.to_string(), None));
    }
    world.refused(set("a/b", "x", basis_revision(first)), Reason::StaleRevision);
    world.done(unset("a/b"));
    let setting = world.view().setting("a/b").unwrap().unwrap();
    assert_eq!(setting.current.value, None);
    assert_eq!(world.view().setting_value("a/b").unwrap(), None);
    let history: Vec<_> = setting.history.iter().map(|e| e.value.clone().unwrap()).collect();
    let expected: Vec<_> = (4..=SETTING_HISTORY + 3).rev().map(|n| n.to_string()).collect();
    assert_eq!(history, expected);
    assert_eq!(setting.history[0].changed_by, "root");
    assert_eq!(world.view().settings().unwrap().len(), 1);
}

#[test]
fn settings_are_checked() {
    let mut world = World::bootstrapped();
    world.refused(set("", "x", None), Reason::InvalidName);
    world.refused(set("a b", "x", None), Reason::InvalidName);
    let long = "x".repeat(SETTING_BYTES_MAX + 1);
    world.refused(set("a", &long, None), Reason::LimitReached);
    let both = Kind::SetSetting(SetSetting {
        key: "a".to_owned(),
        value: "x".to_owned(),
        unset: true,
        source: "admin".to_owned(),
        ..SetSetting::default()
    });
    world.refused(both, Reason::InvalidCommand);
    let both = Basis { absent: true, revision: 3 };
    world.refused(set("a", "x", Some(both)), Reason::InvalidCommand);
}

fn add(number: u64, secret: &str) -> Kind {
    Kind::AddSigningKey(AddSigningKey { number, secret: sealed(secret) })
}

fn key_state(number: u64, state: SigningKeyState) -> Kind {
    Kind::SetSigningKeyState(SetSigningKeyState { number, state: state.into(), based_on: None })
}

fn remove(number: u64) -> Kind {
    Kind::RemoveSigningKey(RemoveSigningKey { number, based_on: None })
}

#[test]
fn one_key_signs_and_all_verify() {
    use SigningKeyState::{SigningKeyAdded, SigningKeyRetired, SigningKeySigning};
    let mut world = World::bootstrapped();
    assert_eq!(world.view().next_signing_key(), 2);
    world.refused(add(3, "k"), Reason::StaleRevision);
    let added = world.done(add(2, "k"));
    assert_eq!(world.done(add(2, "k")), added, "a retry finds its key");
    world.refused(add(2, "other"), Reason::StaleRevision);
    let current = |world: &World| world.view().current_signing_key().unwrap().map(|k| k.number);
    assert_eq!(current(&world), Some(1));
    world.refused(remove(1), Reason::InUse);
    world.done(key_state(2, SigningKeySigning));
    assert_eq!(current(&world), Some(2));
    let states = world.view().signing_keys().unwrap();
    let states: Vec<_> = states.iter().map(|k| k.state).collect();
    assert_eq!(states, [SigningKeyRetired, SigningKeySigning]);
    world.refused(key_state(2, SigningKeyAdded), Reason::InvalidCommand);
    world.done(remove(1));
    assert_eq!(world.view().signing_key(1).unwrap(), None);
    world.refused(remove(1), Reason::NoSuchSigningKey);
    // Numbers are not used again.
    world.done(key_state(2, SigningKeyRetired));
    assert_eq!(current(&world), None);
    world.done(remove(2));
    assert_eq!(world.view().next_signing_key(), 3);
}

#[test]
fn signing_keys_are_limited() {
    let mut world = World::bootstrapped();
    for number in 2..=SIGNING_KEYS_MAX as u64 {
        world.done(add(number, "k"));
    }
    world.refused(add(SIGNING_KEYS_MAX as u64 + 1, "k"), Reason::LimitReached);
}

#[test]
fn sealed_secrets() {
    let mut world = World::bootstrapped();
    let put = |secret: &str, based_on| {
        Kind::PutSealedSecret(PutSealedSecret {
            name: "ca".to_owned(),
            secret: sealed(secret),
            based_on,
        })
    };
    let first = world.done(put("a", basis_absent()));
    world.refused(put("b", basis_absent()), Reason::AlreadyExists);
    world.done(put("b", basis_revision(first)));
    world.refused(put("c", basis_revision(first)), Reason::StaleRevision);
    world.refused(put("", None), Reason::InvalidCommand);
    let found = world.view().sealed_secret("ca").unwrap().unwrap();
    assert_eq!(&found.sealed_secret[..], b"b");
}
