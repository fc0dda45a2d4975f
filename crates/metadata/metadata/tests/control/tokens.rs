//! Recipients, grants and tokens.

use crate::world::{T0, World, create_share, create_token, delta_table, hash, id, uuid};
use bytes::Bytes;
use lakeport_metadata::control::limits::TOKENS_PER_RECIPIENT_MAX;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    CreateRecipient, CreateToken, GrantShare, Reason, RemoveRecipient, RemoveShare, RemoveToken,
    RevokeShare,
};
use lakeport_types::TimestampMs;

fn remove_token(token: u128) -> Kind {
    Kind::RemoveToken(RemoveToken { token_id: id(token) })
}

fn remove_share(share: u128) -> Kind {
    Kind::RemoveShare(RemoveShare { share_id: id(share), based_on: None })
}

fn create_recipient(recipient: u128, name: &str) -> Kind {
    Kind::CreateRecipient(CreateRecipient {
        recipient_id: id(recipient),
        name: name.to_owned(),
        description: String::new(),
    })
}

fn grant(recipient: u128, share: u128) -> Kind {
    Kind::GrantShare(GrantShare { recipient_id: id(recipient), share_id: id(share) })
}

fn revoke(recipient: u128, share: u128) -> Kind {
    Kind::RevokeShare(RevokeShare { recipient_id: id(recipient), share_id: id(share) })
}

/// A token of a named recipient.
fn token_of(token: u128, recipient: u128) -> CreateToken {
    CreateToken { recipient_id: id(recipient), share_id: Bytes::new(), ..create_token(token, 0) }
}

fn shared() -> World {
    let mut world = World::bootstrapped();
    world.share(create_share(1, "test", vec![delta_table(10, "a", "b")]));
    world.share(create_share(2, "other", vec![]));
    world
}

#[test]
fn a_token_opens_its_one_share() {
    let mut world = shared();
    let mut command = create_token(20, 1);
    command.expires_ms = T0 + 5000;
    command.description = "test token".to_owned();
    command.created_by = "root".to_owned();
    world.token(Kind::CreateToken(command));
    let view = world.view();
    let token = view.token_by_hash(&hash(20)).unwrap().unwrap();
    assert_eq!((token.id, token.share), (uuid(20), Some(uuid(1))));
    assert_eq!(token.expires, Some(TimestampMs(T0 + 5000)));
    assert!(!token.is_expired(TimestampMs(T0 + 4999)));
    assert!(token.is_expired(TimestampMs(T0 + 5000)));
    assert!(view.is_granted(token.recipient, uuid(1)).unwrap());
    assert!(!view.is_granted(token.recipient, uuid(2)).unwrap());
    assert_eq!(view.recipient(token.recipient).unwrap().unwrap().name, None);
    assert_eq!(view.tokens_of_share(uuid(1)).unwrap(), [token]);
    assert_eq!(view.tokens_of_share(uuid(2)).unwrap(), []);
    assert_eq!(view.token_by_hash(&hash(21)).unwrap(), None);
    assert_eq!(view.recipients(None, 10).unwrap(), [], "it has no name to be listed by");
}

#[test]
fn a_removed_token_is_gone_with_its_recipient() {
    let mut world = shared();
    let before = world.rows.0.keys().cloned().collect::<Vec<_>>();
    world.token(Kind::CreateToken(create_token(20, 1)));
    world.done(remove_token(20));
    assert_eq!(world.view().token_by_hash(&hash(20)).unwrap(), None);
    assert_eq!(world.view().token(uuid(20)).unwrap(), None);
    assert_eq!(world.rows.0.keys().cloned().collect::<Vec<_>>(), before);
    assert_eq!(world.view().share("test").unwrap().unwrap().n_grants, 0);
    world.refused(remove_token(20), Reason::NoSuchToken);
}

#[test]
fn tokens_are_checked() {
    let mut world = shared();
    let token = |change: &dyn Fn(&mut CreateToken)| {
        let mut command = create_token(20, 1);
        change(&mut command);
        Kind::CreateToken(command)
    };
    world.refused(token(&|c| c.secret_hash = Bytes::from_static(b"x")), Reason::InvalidCommand);
    world.refused(token(&|c| c.token_id = id(0)), Reason::InvalidCommand);
    world.refused(token(&|c| c.share_id = id(9)), Reason::NoSuchShare);
    world.refused(token(&|c| c.share_id = Bytes::from_static(b"x")), Reason::InvalidCommand);
    world.refused(token(&|c| c.expires_ms = T0), Reason::ExpiresInPast);
    world.refused(token(&|c| c.share_id.clear()), Reason::NoSuchRecipient);

    let first = world.token(Kind::CreateToken(create_token(20, 1)));
    assert_eq!(world.token(Kind::CreateToken(create_token(20, 1))), first, "a retry");
    let mut other_secret = create_token(20, 1);
    other_secret.secret_hash = create_token(21, 1).secret_hash;
    world.refused(Kind::CreateToken(other_secret), Reason::AlreadyExists);
    let mut same_secret = create_token(21, 1);
    same_secret.secret_hash = create_token(20, 1).secret_hash;
    world.refused(Kind::CreateToken(same_secret), Reason::AlreadyExists);
    let mut same_recipient = create_token(21, 1);
    same_recipient.recipient_id = create_token(20, 1).recipient_id;
    world.refused(Kind::CreateToken(same_recipient.clone()), Reason::AlreadyExists);
    same_recipient.share_id.clear();
    world.refused(Kind::CreateToken(same_recipient), Reason::WrongState);
}

#[test]
fn a_removed_share_takes_its_tokens_along() {
    let mut world = shared();
    world.done(create_recipient(50, "acme"));
    world.done(grant(50, 1));
    world.done(grant(50, 2));
    world.token(Kind::CreateToken(token_of(30, 50)));
    for token in 20..25 {
        world.token(Kind::CreateToken(create_token(token, 1)));
    }
    world.token(Kind::CreateToken(create_token(25, 2)));
    assert_eq!(world.view().tokens_of_share(uuid(1)).unwrap().len(), 6);
    world.done(remove_share(1));
    let view = world.view();
    for token in 20..25 {
        assert_eq!(view.token_by_hash(&hash(token)).unwrap(), None, "{token}");
    }
    assert!(view.token_by_hash(&hash(25)).unwrap().is_some());
    // A named recipient stays, with what else it may read.
    assert!(view.token_by_hash(&hash(30)).unwrap().is_some());
    assert_eq!(view.shares_of_recipient(uuid(50), None, 10).unwrap(), [uuid(2)]);
    assert_eq!((view.counters().n_tokens, view.counters().n_recipients), (2, 2));

    // A new share of the old name is not opened by an old grant.
    world.share(create_share(3, "test", vec![]));
    let readers = world.view().recipients_of_share(uuid(3), None, 10);
    assert!(readers.unwrap().is_empty());
}

#[test]
fn named_recipients() {
    let mut world = shared();
    let first = world.done(create_recipient(50, "Acme"));
    assert_eq!(world.done(create_recipient(50, "acme")), first, "a retry");
    world.refused(create_recipient(51, "ACME"), Reason::AlreadyExists);
    world.refused(create_recipient(50, "other"), Reason::AlreadyExists);
    world.refused(create_recipient(51, "a b"), Reason::InvalidName);
    let found = world.view().recipient_by_name("aCME").unwrap().unwrap();
    assert_eq!((found.id, found.name.as_deref()), (uuid(50), Some("Acme")));

    world.refused(grant(51, 1), Reason::NoSuchRecipient);
    world.refused(grant(50, 9), Reason::NoSuchShare);
    let granted = world.done(grant(50, 1));
    assert_eq!(world.done(grant(50, 1)), granted, "granted is granted");
    for token in 0..TOKENS_PER_RECIPIENT_MAX {
        world.token(Kind::CreateToken(token_of(u128::from(token) + 1, 50)));
    }
    world.refused(Kind::CreateToken(token_of(99, 50)), Reason::LimitReached);
    world.done(remove_token(1));
    world.token(Kind::CreateToken(token_of(99, 50)));
    assert_eq!(world.view().tokens_of_recipient(uuid(50)).unwrap().len(), 32);

    world.done(revoke(50, 1));
    assert!(!world.view().is_granted(uuid(50), uuid(1)).unwrap());
    world.done(revoke(50, 1));
    world.done(grant(50, 1));
    let remove = Kind::RemoveRecipient(RemoveRecipient { recipient_id: id(50), based_on: None });
    world.done(remove.clone());
    assert_eq!(world.view().token_by_hash(&hash(99)).unwrap(), None);
    assert_eq!(world.view().counters().n_tokens, 0);
    assert_eq!(world.view().share("test").unwrap().unwrap().n_grants, 0);
    world.refused(remove, Reason::NoSuchRecipient);
    world.done(create_recipient(51, "acme"));
}

#[test]
fn the_recipient_of_a_token_has_no_life_of_its_own() {
    let mut world = shared();
    world.token(Kind::CreateToken(create_token(20, 1)));
    world.refused(grant(1020, 2), Reason::WrongState);
    world.refused(revoke(1020, 1), Reason::WrongState);
}
