//! Identity providers whose tokens are taken.

use crate::invariants::check;
use crate::world::{World, id, uuid};
use lakeport_metadata::control::limits::{
    AUDIENCES_MAX, IDENTITY_PROVIDERS_MAX, PROVIDER_PATTERNS_MAX,
};
use lakeport_metadata::control::{basis_absent, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    DeleteIdentityProvider, DeletePolicy, IdentityProviderRow, PutIdentityProvider, PutPolicy,
    RaiseFeatureLevel, Reason, StartIncarnation,
};

/// A provider whose tokens name policies in a claim.
pub(crate) fn row(name: &str) -> IdentityProviderRow {
    let issuer = "https://id.example.net/realms/lake";
    IdentityProviderRow {
        name: name.to_owned(),
        provider_id: id(70),
        enabled: true,
        config_url: format!("{issuer}/.well-known/openid-configuration"),
        issuer: issuer.to_owned(),
        audiences: vec!["lakeport".to_owned()],
        policy_claim: "policy".to_owned(),
        allowed_policies: vec!["readonly".to_owned(), "lake*".to_owned()],
        ..IdentityProviderRow::default()
    }
}

/// The same, whose tokens all give these policies to the subjects of one company.
pub(crate) fn row_with_role(name: &str, policies: &[&str]) -> IdentityProviderRow {
    IdentityProviderRow {
        policy_claim: String::new(),
        allowed_policies: vec![],
        subjects: vec!["repo:acme/*".to_owned()],
        role_policies: policies.iter().map(|p| (*p).to_owned()).collect(),
        ..row(name)
    }
}

pub(crate) fn put(row: IdentityProviderRow) -> Kind {
    Kind::PutIdentityProvider(PutIdentityProvider { provider: Some(row), based_on: None })
}

pub(crate) fn delete(name: &str) -> Kind {
    Kind::DeleteIdentityProvider(DeleteIdentityProvider { name: name.to_owned(), based_on: None })
}

fn world() -> World {
    let mut world = World::bootstrapped();
    world.done(Kind::StartIncarnation(StartIncarnation {
        node_id: 1,
        feature_level: 3,
        ..StartIncarnation::default()
    }));
    world.done(Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 3 }));
    world
}

#[test]
fn they_come_change_and_go() {
    let mut world = world();
    let mut command = PutIdentityProvider { provider: Some(row("sso")), based_on: basis_absent() };
    let first = world.done(Kind::PutIdentityProvider(command.clone()));
    world.refused(Kind::PutIdentityProvider(command.clone()), Reason::AlreadyExists);
    let there = world.view().identity_provider("sso").unwrap().unwrap();
    assert_eq!((there.id, there.revision), (uuid(70), first));
    assert_eq!(there.policy_claim, "policy");
    assert!(there.allows_policy("lakes") && !there.allows_policy("consoleAdmin"));
    assert!(there.allows_subject("anybody"));

    command.based_on = basis_revision(first);
    command.provider.as_mut().unwrap().enabled = false;
    world.done(Kind::PutIdentityProvider(command.clone()));
    world.refused(Kind::PutIdentityProvider(command), Reason::StaleRevision);
    world.done(put(row("another")));
    let all = world.view().identity_providers().unwrap();
    let all: Vec<_> = all.iter().map(|p| (&p.name[..], p.enabled)).collect();
    assert_eq!(all, [("another", true), ("sso", false)]);

    world.done(delete("sso"));
    world.refused(delete("sso"), Reason::NoSuchIdentityProvider);
    assert_eq!(world.view().identity_provider("sso").unwrap(), None);
    check(&world);
}

#[test]
fn their_policies_stay_while_they_give_them() {
    let mut world = world();
    let gives = || put(row_with_role("ci", &["lake", "readonly"]));
    world.refused(gives(), Reason::NoSuchPolicy);
    world.done(Kind::PutPolicy(PutPolicy {
        name: "lake".to_owned(),
        document: "{}".to_owned(),
        based_on: None,
    }));
    world.done(gives());
    check(&world);
    let there = world.view().identity_provider("ci").unwrap().unwrap();
    assert!(there.allows_subject("repo:acme/lake") && !there.allows_subject("repo:acme2/lake"));
    let delete_policy =
        Kind::DeletePolicy(DeletePolicy { name: "lake".to_owned(), based_on: None });
    world.refused(delete_policy.clone(), Reason::InUse);
    world.done(put(row_with_role("ci", &["readonly"])));
    world.done(delete_policy);
    world.done(delete("ci"));
    check(&world);
}

/// What is forgotten must not be open.
#[test]
fn they_say_what_they_may_give_and_to_whom() {
    type Spoil = fn(&mut IdentityProviderRow);
    let claim = row("sso");
    let role = row_with_role("sso", &["readonly"]);
    let cases: [(&IdentityProviderRow, Spoil, Reason); 6] = [
        (&claim, |row| row.allowed_policies.clear(), Reason::InvalidCommand),
        (&claim, |row| row.allowed_policies.push("a b*".to_owned()), Reason::InvalidName),
        (&claim, |row| row.subjects.push(String::new()), Reason::InvalidCommand),
        (&role, |row| row.subjects.clear(), Reason::InvalidCommand),
        (&role, |row| row.subjects.push("repo:acme/*".to_owned()), Reason::InvalidCommand),
        (&role, |row| row.allowed_policies.push("*".to_owned()), Reason::InvalidCommand),
    ];
    let mut world = world();
    for (good, spoil, reason) in cases {
        let mut bad = good.clone();
        spoil(&mut bad);
        world.refused(put(bad), reason);
    }
    let patterns: Vec<String> = (0..=PROVIDER_PATTERNS_MAX).map(|n| n.to_string()).collect();
    let mut many_policies = claim;
    let mut many_subjects = role;
    many_policies.allowed_policies.clone_from(&patterns);
    many_subjects.subjects = patterns;
    for bad in [many_policies, many_subjects] {
        world.refused(put(bad), Reason::LimitReached);
    }
}

#[test]
fn refusals() {
    type Spoil = fn(&mut IdentityProviderRow);
    let cases: [(Spoil, Reason); 9] = [
        (|row| row.name = "a/b".to_owned(), Reason::InvalidName),
        (|row| row.provider_id.clear(), Reason::InvalidCommand),
        (|row| row.config_url.clear(), Reason::InvalidCommand),
        (|row| row.issuer.clear(), Reason::InvalidCommand),
        (|row| row.audiences.clear(), Reason::InvalidCommand),
        (|row| row.audiences.push(String::new()), Reason::InvalidCommand),
        (|row| row.policy_claim.clear(), Reason::InvalidCommand),
        (|row| row.role_policies = vec!["readonly".to_owned()], Reason::InvalidCommand),
        (
            |row| row.audiences = (0..=AUDIENCES_MAX).map(|n| n.to_string()).collect(),
            Reason::LimitReached,
        ),
    ];
    let mut world = world();
    for (spoil, reason) in cases {
        let mut bad = row("sso");
        spoil(&mut bad);
        world.refused(put(bad), reason);
    }
    for n in 0..IDENTITY_PROVIDERS_MAX {
        world.done(put(row(&format!("sso{n}"))));
    }
    world.refused(put(row("more")), Reason::LimitReached);
    world.done(put(row("sso0")));
}
