//! Feature level 18: users and groups of an LDAP directory.

use crate::golden::assert_history;
use crate::levels::LDAP_SIGN_IN;
use crate::world::{World, initialize, sealed};
use lakeport_proto::control::LdapState::{self, LdapActive, LdapDisabled, LdapMissing};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AccessKeyRow, GroupRow, LdapAccount, PutAccessKey, PutGroup, PutUser, Reason, UserRow,
};

const ANA: &str = "ldap:uid=ana,dc=x";
const STAFF: &str = "ldap:cn=staff,dc=x";

fn at_level(level: u32) -> World {
    let mut world = World::empty();
    let mut first = initialize();
    (first.feature_level, first.nodes[0].feature_level) = (level, level);
    world.done(Kind::Initialize(first));
    world
}

fn group() -> Kind {
    let row = GroupRow { name: STAFF.into(), enabled: true, ..GroupRow::default() };
    Kind::PutGroup(PutGroup { group: Some(row), based_on: None, expected_members: None })
}

fn member(name: &str, ldap: Option<LdapAccount>) -> Kind {
    let groups = vec![STAFF.into()];
    let row = UserRow { name: name.into(), enabled: true, groups, ldap, ..UserRow::default() };
    Kind::PutUser(PutUser { user: Some(row), based_on: None })
}

fn ana(state: LdapState, entry_id: &'static str) -> Kind {
    let account = LdapAccount {
        dn: String::new(),
        state: state.into(),
        username: "ana".into(),
        entry_id: entry_id.into(),
        session_id: vec![7_u8; 16].into(),
    };
    member(ANA, Some(account))
}

fn key() -> Kind {
    let row = AccessKeyRow {
        access_key_id: "key".into(),
        user: ANA.into(),
        secret: sealed("secret"),
        enabled: true,
        ..AccessKeyRow::default()
    };
    Kind::PutAccessKey(PutAccessKey { key: Some(row), based_on: None })
}

#[test]
fn an_edit_keeps_what_the_directory_reported() {
    let mut world = at_level(LDAP_SIGN_IN);
    world.done(group());
    world.refused(member("local", None), Reason::InvalidCommand);
    for (command, is_active) in
        [(member(ANA, None), false), (ana(LdapActive, "1"), true), (ana(LdapDisabled, "1"), false)]
    {
        world.done(command);
        world.done(member(ANA, None));
        assert_eq!(world.view().user(ANA).unwrap().unwrap().is_active(), is_active);
    }
}

#[test]
fn keys_are_disabled_when_the_dn_may_be_another_person() {
    for (state, old_id, new_id, is_enabled) in [
        (LdapMissing, "1", "1", true),
        (LdapMissing, "1", "2", false),
        (LdapActive, "1", "2", false),
        (LdapMissing, "", "", false),
        (LdapDisabled, "", "", true),
        (LdapState::LdapUnchecked, "", "1", true),
    ] {
        let mut world = at_level(LDAP_SIGN_IN);
        for command in [group(), ana(state, old_id), key(), ana(LdapActive, new_id)] {
            world.done(command);
        }
        let key = world.view().access_key("key").unwrap().unwrap();
        assert_eq!(key.enabled, is_enabled, "{state:?} {old_id:?} {new_id:?}");
    }
}

#[test]
fn directory_users_give_the_recorded_rows() {
    let commands =
        vec![group(), member(ANA, None), key(), ana(LdapActive, "1"), ana(LdapActive, "2")];
    let path = "tests/data/v1/control-level-18.txt";
    assert_history(at_level(LDAP_SIGN_IN), commands, 0x30..0x36, path);
}
