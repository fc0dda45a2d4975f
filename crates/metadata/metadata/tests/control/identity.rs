//! Users, groups, access keys and policies.

use crate::world::{T0, World, sealed};
use lakeport_metadata::control::limits::ACCESS_KEYS_PER_USER_MAX;
use lakeport_metadata::control::{basis_absent, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AccessKeyRow, DeleteAccessKey, DeleteGroup, DeletePolicy, DeleteUser, GroupRow, PutAccessKey,
    PutGroup, PutPolicy, PutUser, RaiseFeatureLevel, Reason, RootKey, SetKeyStatus, SetRootKey,
    StartIncarnation, UserRow,
};
use lakeport_types::TimestampMs;

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|t| (*t).to_owned()).collect()
}

pub(crate) fn put_user(name: &str, policies: &[&str], groups: &[&str]) -> PutUser {
    PutUser {
        user: Some(UserRow {
            name: name.to_owned(),
            enabled: true,
            policies: texts(policies),
            groups: texts(groups),
            ..UserRow::default()
        }),
        based_on: None,
    }
}

fn put_group(name: &str, policies: &[&str], enabled: bool) -> Kind {
    Kind::PutGroup(PutGroup {
        expected_members: None,
        group: Some(GroupRow {
            name: name.to_owned(),
            enabled,
            policies: texts(policies),
            ..GroupRow::default()
        }),
        based_on: None,
    })
}

fn put_policy(name: &str) -> Kind {
    Kind::PutPolicy(PutPolicy { name: name.to_owned(), document: "{}".to_owned(), based_on: None })
}

fn put_key(id: &str, user: &str) -> PutAccessKey {
    PutAccessKey {
        key: Some(AccessKeyRow {
            access_key_id: id.to_owned(),
            user: user.to_owned(),
            secret: sealed("secret"),
            enabled: true,
            ..AccessKeyRow::default()
        }),
        based_on: None,
    }
}

fn delete_policy(name: &str) -> Kind {
    Kind::DeletePolicy(DeletePolicy { name: name.to_owned(), based_on: None })
}

fn delete_user(name: &str) -> Kind {
    Kind::DeleteUser(DeleteUser { name: name.to_owned(), based_on: None })
}

fn delete_key(id: &str) -> Kind {
    Kind::DeleteAccessKey(DeleteAccessKey { access_key_id: id.to_owned(), based_on: None })
}

#[test]
fn two_administrators_do_not_overwrite_each_other() {
    let mut world = World::bootstrapped();
    let mut put = put_user("anna", &[], &[]);
    put.based_on = basis_absent();
    let first = world.done(Kind::PutUser(put.clone()));
    world.refused(Kind::PutUser(put.clone()), Reason::AlreadyExists);
    put.based_on = basis_revision(first);
    let second = world.done(Kind::PutUser(put.clone()));
    assert!(second > first);
    world.refused(Kind::PutUser(put.clone()), Reason::StaleRevision);
    // Removed and made again, it is another user than the one that was seen.
    world.done(delete_user("anna"));
    world.refused(Kind::PutUser(put.clone()), Reason::StaleRevision);
    world.done(Kind::PutUser(put_user("anna", &[], &[])));
    put.based_on = basis_revision(second);
    world.refused(Kind::PutUser(put), Reason::StaleRevision);
}

#[test]
fn names_of_users() {
    let mut world = World::bootstrapped();
    for reserved in ["root", "anonymous"] {
        world.refused(Kind::PutUser(put_user(reserved, &[], &[])), Reason::ReservedName);
    }
    for bad in ["", "a b", "a/b", "a:b", &"x".repeat(129)] {
        world.refused(Kind::PutUser(put_user(bad, &[], &[])), Reason::InvalidName);
    }
    world.refused(Kind::PutUser(PutUser::default()), Reason::InvalidCommand);
}

#[test]
fn policies_are_attached_while_they_exist() {
    let mut world = World::bootstrapped();
    world.refused(Kind::PutUser(put_user("anna", &["lake"], &[])), Reason::NoSuchPolicy);
    world.done(put_policy("lake"));
    world.done(Kind::PutUser(put_user("anna", &["lake", "readwrite"], &[])));
    world.refused(delete_policy("lake"), Reason::InUse);
    let twice = put_user("anna", &["lake", "lake"], &[]);
    world.refused(Kind::PutUser(twice), Reason::InvalidCommand);
    world.done(put_group("team", &["lake"], true));
    world.done(Kind::PutUser(put_user("anna", &["readwrite"], &["team"])));
    world.refused(delete_policy("lake"), Reason::InUse);
    world.done(put_group("team", &[], true));
    world.done(delete_policy("lake"));
    world.refused(delete_policy("lake"), Reason::NoSuchPolicy);
    world.refused(put_policy("readwrite"), Reason::ReservedName);
    world.refused(put_policy(""), Reason::InvalidName);
    let policies = world.view().policy("readwrite").unwrap().unwrap();
    assert!(policies.built_in);
    assert_eq!(world.view().policies(None, 10).unwrap(), []);
}

/// What older nodes took for a policy of an operator, newer ones took for their own, so that their
/// rows parted while a cluster was upgraded.
#[test]
fn a_later_built_in_policy_waits_for_every_node() {
    let mut world = World::bootstrapped();
    let attach = |user: &str, policy: &str| Kind::PutUser(put_user(user, &[policy], &[]));
    world.refused(attach("anna", "tablesReadOnly"), Reason::NoSuchPolicy);
    world.done(put_policy("tablesAdmin"));
    world.done(attach("bob", "tablesAdmin"));

    world.done(Kind::StartIncarnation(StartIncarnation {
        node_id: 1,
        feature_level: 3,
        ..StartIncarnation::default()
    }));
    world.done(Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 3 }));
    world.done(attach("anna", "tablesReadOnly"));
    assert!(world.view().policy("tablesReadOnly").unwrap().unwrap().built_in);
    world.refused(put_policy("tablesReadOnly"), Reason::ReservedName);
    // Whoever had the operator's policy has no other one now.
    let there = world.view().policy("tablesAdmin").unwrap().unwrap();
    assert!(!there.built_in);
    world.done(put_policy("tablesAdmin"));
    world.done(attach("bob", "readonly"));
    world.done(delete_policy("tablesAdmin"));
    world.refused(put_policy("tablesAdmin"), Reason::ReservedName);
}

#[test]
fn groups() {
    let mut world = World::bootstrapped();
    world.done(put_policy("deny-all"));
    world.refused(Kind::PutUser(put_user("anna", &[], &["team"])), Reason::NoSuchGroup);
    world.done(put_group("team", &["deny-all", "readonly"], true));
    world.done(Kind::PutUser(put_user("anna", &["readonly"], &["team"])));
    world.done(Kind::PutUser(put_user("bob", &[], &["team"])));
    let names = |world: &World, user: &str| {
        let view = world.view();
        let user = view.user(user).unwrap().unwrap();
        let policies = view.policies_of(&user).unwrap();
        policies.into_iter().map(|p| p.name).collect::<Vec<_>>()
    };
    assert_eq!(names(&world, "anna"), ["deny-all", "readonly"]);
    assert_eq!(world.view().members("team", None, 10).unwrap(), ["anna", "bob"]);
    assert_eq!(world.view().members("team", Some("anna"), 10).unwrap(), ["bob"]);
    world.done(put_group("team", &["deny-all", "readonly"], false));
    assert_eq!(names(&world, "anna"), ["readonly"]);
    assert_eq!(names(&world, "bob"), Vec::<String>::new());
    let delete = Kind::DeleteGroup(DeleteGroup { name: "team".to_owned(), based_on: None });
    world.refused(delete.clone(), Reason::InUse);
    world.done(delete_user("bob"));
    world.done(Kind::PutUser(put_user("anna", &[], &[])));
    world.done(delete.clone());
    world.refused(delete, Reason::NoSuchGroup);
    world.done(delete_policy("deny-all"));
}

#[test]
fn a_deleted_user_leaves_no_key() {
    let mut world = World::bootstrapped();
    world.done(Kind::PutUser(put_user("anna", &[], &[])));
    world.done(Kind::PutUser(put_user("ann", &[], &[])));
    world.done(Kind::PutAccessKey(put_key("KEY1", "anna")));
    world.done(Kind::PutAccessKey(put_key("KEY2", "anna")));
    world.done(Kind::PutAccessKey(put_key("KEY3", "ann")));
    let of_anna = world.view().access_keys_of("anna").unwrap();
    assert_eq!(of_anna.iter().map(|k| &k.id[..]).collect::<Vec<_>>(), ["KEY1", "KEY2"]);
    world.done(delete_user("anna"));
    assert_eq!(world.view().access_key("KEY1").unwrap(), None);
    assert_eq!(world.view().access_key("KEY2").unwrap(), None);
    assert!(world.view().access_key("KEY3").unwrap().is_some());
    assert_eq!(world.view().counters().n_access_keys, 1);
}

#[test]
fn access_keys() {
    let mut world = World::bootstrapped();
    world.refused(Kind::PutAccessKey(put_key("KEY1", "anna")), Reason::NoSuchUser);
    world.refused(Kind::PutAccessKey(put_key("KEY1", "")), Reason::NoSuchUser);
    world.done(Kind::PutUser(put_user("anna", &[], &[])));
    world.done(Kind::PutUser(put_user("bob", &[], &[])));
    world.refused(Kind::PutAccessKey(put_key("LPSHARE9", "anna")), Reason::ReservedName);
    world.refused(Kind::PutAccessKey(put_key("a/b", "anna")), Reason::InvalidName);
    let mut put = put_key("KEY1", "anna");
    put.key.as_mut().unwrap().secret = sealed("");
    world.refused(Kind::PutAccessKey(put), Reason::InvalidCommand);
    let mut put = put_key("KEY1", "anna");
    put.key.as_mut().unwrap().expires_ms = T0;
    world.refused(Kind::PutAccessKey(put.clone()), Reason::ExpiresInPast);
    put.key.as_mut().unwrap().expires_ms = T0 + 1;
    world.done(Kind::PutAccessKey(put));
    world.refused(Kind::PutAccessKey(put_key("KEY1", "bob")), Reason::AlreadyExists);

    let key = world.view().access_key("KEY1").unwrap().unwrap();
    assert!(key.is_valid(TimestampMs(T0)));
    assert!(!key.is_valid(TimestampMs(T0 + 1)));
    let status = |enabled, revision| {
        Kind::SetKeyStatus(SetKeyStatus {
            access_key_id: "KEY1".to_owned(),
            enabled,
            based_on: basis_revision(revision),
        })
    };
    world.done(status(false, key.revision));
    world.refused(status(true, key.revision), Reason::StaleRevision);
    assert!(!world.view().access_key("KEY1").unwrap().unwrap().is_valid(TimestampMs(T0)));
    world.done(delete_key("KEY1"));
    world.refused(delete_key("KEY1"), Reason::NoSuchAccessKey);
    for n in 0..ACCESS_KEYS_PER_USER_MAX {
        world.done(Kind::PutAccessKey(put_key(&format!("KEY{n}"), "anna")));
    }
    world.refused(Kind::PutAccessKey(put_key("MORE", "anna")), Reason::LimitReached);
    world.done(Kind::PutAccessKey(put_key("KEY0", "anna")));
}

#[test]
fn the_root_key_is_no_users_key() {
    let mut world = World::bootstrapped();
    let set = |id: Option<&str>| {
        Kind::SetRootKey(SetRootKey {
            key: id.map(|id| RootKey { access_key_id: id.to_owned(), secret: sealed("root") }),
        })
    };
    world.done(set(Some("minioadmin")));
    world.done(set(Some("other")));
    assert_eq!(world.view().access_key("minioadmin").unwrap(), None);
    assert_eq!(world.view().root_key().unwrap().unwrap().id, "other");
    world.refused(delete_key("other"), Reason::NoSuchAccessKey);
    world.done(Kind::PutUser(put_user("anna", &[], &[])));
    world.refused(Kind::PutAccessKey(put_key("other", "anna")), Reason::AlreadyExists);
    world.done(Kind::PutAccessKey(put_key("KEY1", "anna")));
    world.refused(set(Some("KEY1")), Reason::AlreadyExists);
    assert_eq!(world.view().root_key().unwrap().unwrap().id, "other");
    world.done(set(None));
    assert_eq!(world.view().root_key().unwrap(), None);
}

#[test]
fn lists_page() {
    let mut world = World::bootstrapped();
    for name in ["carol", "anna", "bob"] {
        world.done(Kind::PutUser(put_user(name, &[], &[])));
    }
    let page = |after, max| {
        let users = world.view().users(after, max).unwrap();
        users.into_iter().map(|u| u.name).collect::<Vec<_>>()
    };
    assert_eq!(page(None, 2), ["anna", "bob"]);
    assert_eq!(page(Some("bob"), 2), ["carol"]);
    assert_eq!(page(Some("b"), 1), ["bob"]);
}
