//! Recipients and tokens with settings.

use crate::golden::assert_history;
use crate::lake::raise_level_to;
use crate::levels::{RECIPIENT_SETTINGS, SHARE_HISTORY};
use crate::world::{T0, World, create_share, create_token, hash, id, uuid};
use bytes::Bytes;
use lakeport_metadata::control::{REPEATABLE_ROTATION, Token};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    ActivateToken, CreateToken, Federation, IssueToken, LastUse, PutRecipient, RateLimits, Reason,
    RecipientSettings, RecordTokenUses, RemoveRecipient, RemoveToken, TokenKind, TokenSettings,
    TokenUse, UpdateToken,
};
use lakeport_types::TimestampMs;

const ACME: u128 = 50;
const ISSUER: &str = "https://login.example.com";

fn create(recipient: u128, name: &str) -> PutRecipient {
    PutRecipient {
        recipient_id: id(recipient),
        name: name.to_owned(),
        settings: Some(RecipientSettings {
            suspended: true,
            allowed_addresses: vec!["192.0.2.0/24".to_owned()],
            endpoint: "https://share.example.com".to_owned(),
            limits: Some(limits()),
            ..RecipientSettings::default()
        }),
        grant: vec![id(1)],
        ..PutRecipient::default()
    }
}

fn limits() -> RateLimits {
    RateLimits { requests_per_second: Some(0), concurrency: None, bytes_per_second: Some(5) }
}

fn issue(token: u128, recipient: u128, settings: TokenSettings) -> IssueToken {
    IssueToken {
        token: Some(CreateToken {
            recipient_id: id(recipient),
            share_id: Bytes::new(),
            ..create_token(token, 0)
        }),
        settings: Some(settings),
        ..IssueToken::default()
    }
}

fn rotate(old: u128, new: u128, overlap_ms: u64) -> Kind {
    Kind::IssueToken(IssueToken {
        replaces: id(old),
        overlap_ms,
        ..issue(new, ACME, TokenSettings::default())
    })
}

fn with_link(token: u128) -> Kind {
    let settings = TokenSettings { link_expires_ms: T0 + 100, ..TokenSettings::default() };
    Kind::IssueToken(issue(token, ACME, settings))
}

fn federate(token: u128, recipient: u128) -> Kind {
    let settings = TokenSettings {
        kind: TokenKind::TokenOidc.into(),
        federation: Some(Federation {
            access_token_issuer: String::new(),
            issuer: ISSUER.to_owned(),
            audiences: vec!["lakeport".to_owned()],
            subject_claim: "sub".to_owned(),
            subjects: vec!["etl".to_owned()],
        }),
        ..TokenSettings::default()
    };
    Kind::IssueToken(issue(token, recipient, settings))
}

fn activate(token: u128, secret: u128) -> Kind {
    Kind::ActivateToken(ActivateToken {
        token_id: id(token),
        code_hash: Bytes::copy_from_slice(&hash(token)),
        secret_hash: Bytes::copy_from_slice(&hash(secret)),
    })
}

fn used(token: u128, at_ms: u64) -> Kind {
    let address = "192.0.2.1".to_owned();
    let uses = vec![TokenUse { token_id: id(token), last_use: Some(LastUse { at_ms, address }) }];
    Kind::RecordTokenUses(RecordTokenUses { uses })
}

fn shared() -> World {
    let mut world = World::bootstrapped();
    world.done(create_share(1, "sales", vec![]));
    for command in raise_level_to(RECIPIENT_SETTINGS) {
        world.done(command);
    }
    world
}

fn with_recipient() -> World {
    let mut world = shared();
    world.done(Kind::PutRecipient(create(ACME, "acme")));
    world
}

#[test]
fn a_token_is_not_issued_past_a_grant() {
    let mut world = with_recipient();
    let seen = world.view().recipient(uuid(ACME)).unwrap().unwrap();
    world.done(Kind::PutRecipient(create(ACME, "")));
    let late = IssueToken {
        recipient_revision: seen.revision,
        ..issue(20, ACME, TokenSettings::default())
    };
    world.refused(Kind::IssueToken(late), Reason::StaleRevision);
}

#[test]
fn a_link_is_used_once_and_in_time() {
    let mut world = with_recipient();
    world.done(with_link(20));
    world.done(with_link(21));
    world.done(activate(20, 90));
    world.done(activate(20, 90));
    world.refused(activate(20, 91), Reason::WrongState);
    assert_eq!(world.view().token_by_hash(&hash(20)).unwrap(), None);
    assert!(world.view().token_by_hash(&hash(90)).unwrap().is_some());
    world.stamp_ms += 100;
    world.refused(activate(21, 92), Reason::WrongState);
}

#[test]
fn rotation_never_extends_a_token_or_reaches_the_limit() {
    let mut world = with_recipient();
    world.done(Kind::IssueToken(issue(100, ACME, TokenSettings::default())));
    world.done(rotate(100, 101, 5));
    world.done(rotate(100, 102, 500));
    let old = world.view().token(uuid(100)).unwrap().unwrap();
    assert_eq!(old.expires, Some(TimestampMs(T0 + 5)));
    for token in 102..200 {
        world.stamp_ms += 1;
        world.done(rotate(token, token + 1, 0));
    }
    let tokens = world.view().tokens_of_recipient(uuid(ACME)).unwrap();
    assert_eq!(tokens.len(), 32);
    assert!(tokens.iter().any(|token| token.id == uuid(101)));
}

/// A recipient with the token 100, which expires at `T0 + 50`.
fn with_token() -> World {
    let mut world = with_recipient();
    for command in raise_level_to(REPEATABLE_ROTATION) {
        world.done(command);
    }
    let mut first = issue(100, ACME, TokenSettings::default());
    first.token.as_mut().unwrap().expires_ms = T0 + 50;
    world.done(Kind::IssueToken(first));
    world
}

fn old_token(world: &World) -> Token {
    world.view().token(uuid(100)).unwrap().unwrap()
}

fn rotate_by_link(new: u128, overlap_ms: u64) -> Kind {
    let settings = TokenSettings { link_expires_ms: T0 + 100, ..TokenSettings::default() };
    Kind::IssueToken(IssueToken { replaces: id(100), overlap_ms, ..issue(new, ACME, settings) })
}

fn superseding(unused: u128, mut rotation: Kind) -> Kind {
    if let Kind::IssueToken(command) = &mut rotation {
        command.supersedes = id(unused);
    }
    rotation
}

#[test]
fn the_overlap_begins_with_the_use_of_the_link() {
    for (overlap_ms, end_before_use, end) in [(5, 50, 25), (500, 50, 50), (0, 0, 0)] {
        let mut world = with_token();
        world.done(rotate_by_link(101, overlap_ms));
        assert_eq!(old_token(&world).expires, Some(TimestampMs(T0 + end_before_use)));
        world.stamp_ms += 20;
        world.done(activate(101, 90));
        world.stamp_ms += 1;
        world.done(activate(101, 90));
        assert_eq!(old_token(&world).expires, Some(TimestampMs(T0 + end)));
        assert!(old_token(&world).is_replaced());
    }
}

#[test]
fn removing_an_unused_link_cancels_its_rotation() {
    let mut world = with_token();
    let before = old_token(&world);
    world.done(rotate_by_link(101, 5));
    world.done(Kind::RemoveToken(RemoveToken { token_id: id(101) }));
    assert_eq!(Token { revision: before.revision, ..old_token(&world) }, before);
}

#[test]
fn a_repeat_replaces_only_an_unused_token_and_keeps_the_overlap() {
    let mut world = with_token();
    world.done(rotate_by_link(101, 5));
    world.done(superseding(101, rotate(100, 102, 10)));
    world.stamp_ms += 3;
    world.refused(rotate(100, 103, 10), Reason::WrongState);
    world.refused(superseding(101, rotate(100, 103, 10)), Reason::WrongState);
    world.done(superseding(102, rotate(100, 103, 10)));
    assert_eq!(world.view().tokens_of_recipient(uuid(ACME)).unwrap().len(), 2);
    assert_eq!(old_token(&world).expires, Some(TimestampMs(T0 + 10)));
    assert!(old_token(&world).is_replaced());
    world.done(used(103, T0));
    world.refused(superseding(103, rotate(100, 104, 10)), Reason::WrongState);
}

#[test]
fn a_federation_policy_has_one_recipient_and_goes_with_it() {
    let mut world = with_recipient();
    world.done(Kind::PutRecipient(create(51, "other")));
    world.done(federate(20, ACME));
    world.refused(federate(21, 51), Reason::InvalidCommand);
    world.done(Kind::RemoveRecipient(RemoveRecipient { recipient_id: id(ACME), based_on: None }));
    assert_eq!(world.view().tokens_of_issuer(ISSUER).unwrap(), []);
    world.done(federate(21, 51));
}

#[test]
fn the_last_use_only_advances_and_invalidates_nothing() {
    let mut world = with_recipient();
    let revision = world.done(federate(20, ACME));
    for (token, at_ms) in [(20, T0 - 9), (20, T0 + 999), (20, T0 - 5), (99, T0)] {
        world.done(used(token, at_ms));
    }
    let recipient = world.view().recipient(uuid(ACME)).unwrap().unwrap();
    assert_eq!(recipient.last_use.unwrap().at, TimestampMs(T0));
    assert_eq!(world.view().sharing_revision(), revision);
}

#[test]
fn tokens_and_recipients_do_not_advance_the_revision_of_shares() {
    let mut world = World::bootstrapped();
    for command in raise_level_to(SHARE_HISTORY) {
        world.done(command);
    }
    for (share, name) in [(1, "a"), (2, "b")] {
        let revision = world.share(create_share(share, name, Vec::new())).revision;
        assert_eq!(world.view().shares_revision(), revision);
        world.token(Kind::CreateToken(create_token(100 + share, share)));
        let last = world.done(Kind::PutRecipient(create(ACME + share, name)));
        let view = world.view();
        assert_eq!((view.shares_revision(), view.sharing_revision()), (revision, last));
    }
}

/// In the form of `control.txt`, with only the rows of recipients and tokens.
#[test]
fn released_commands_still_give_the_released_rows() {
    let update = UpdateToken {
        token_id: id(21),
        description: "nightly".to_owned(),
        limits: Some(limits()),
        ..UpdateToken::default()
    };
    let commands = vec![
        Kind::PutRecipient(create(ACME, "acme")),
        with_link(20),
        activate(20, 90),
        rotate(20, 21, 5),
        Kind::UpdateToken(update),
        federate(22, ACME),
        used(21, T0),
    ];
    let path = "tests/data/v1/control-recipients.txt";
    assert_history(shared(), commands, 0x60..0x68, path);
}
