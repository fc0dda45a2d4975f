use super::*;
use crate::manifest::{BackupId, print_time};
use crate::restore::Journal;
use bytes::Bytes;
use lakeport_admin_api::{AuditOutcome, AuditRecord, BASE};
use lakeport_env::SeededRandom;
use lakeport_iam::statements::Statements;
use lakeport_kv::{Family, Kv, MemKv};
use lakeport_metadata::control::{ControlMachine, edits};
use lakeport_metadata::{ApplyContext, Overlay, StateMachine};
use lakeport_proto::control::{
    CreateShare, CreateToken, DeltaSource, GroupRow, IndexGroupRow, Initialize, NewTable, NodeRow,
    PutPolicy, PutRecipient, PutUser, SchemaSource, SetSchemaSource, TableGrant, UserRow,
    new_table,
};
use lakeport_types::ClusterId;
use prost::Message;
use serde_json::{Value, json};
use uuid::Uuid;

const BACKUP_MS: u64 = 1_800_000_000_000;
const SHARE: Uuid = Uuid::from_u128(1);
const RECIPIENT: Uuid = Uuid::from_u128(2);
const TOKEN: Uuid = Uuid::from_u128(3);
const TABLE: Uuid = Uuid::from_u128(4);
/// Above the backup's revision.
const LATER: u64 = 100;

fn bytes(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn policy(statements: &[(&str, &str)]) -> String {
    let statement = |(effect, action): &(&str, &str)| json!({ "Effect": effect, "Action": action, "Resource": "*" });
    json!({ "Statement": statements.iter().map(statement).collect::<Vec<_>>() }).to_string()
}

fn share() -> CreateShare {
    let table = |id, name: &str| NewTable {
        table_id: bytes(Uuid::from_u128(id)),
        schema: "s".to_owned(),
        name: name.to_owned(),
        source: Some(new_table::Source::Delta(DeltaSource {
            bucket: "lake".to_owned(),
            location: name.to_owned(),
            entry: None,
        })),
        history: true,
        discovered: true,
        ..NewTable::default()
    };
    let source =
        SchemaSource { bucket: "lake".to_owned(), history: true, ..SchemaSource::default() };
    CreateShare {
        share_id: bytes(SHARE),
        name: "sales".to_owned(),
        tables: vec![table(10, "a"), table(11, "b")],
        sources: vec![SetSchemaSource { schema: "s".to_owned(), source: Some(source) }],
        ..CreateShare::default()
    }
}

fn bootstrapped() -> OfflineControl {
    let command = Kind::Initialize(Initialize {
        cluster_id: bytes(SHARE),
        feature_level: RECORDED_CHANGES_LEVEL,
        nodes: vec![NodeRow {
            node_id: 1,
            feature_level: RECORDED_CHANGES_LEVEL,
            ..NodeRow::default()
        }],
        index_groups: vec![IndexGroupRow {
            index_group: 1,
            voters: vec![1],
            ..IndexGroupRow::default()
        }],
        ..Initialize::default()
    });
    let empty = MemKv::new().rows(Family("rows"));
    let mut control = OfflineControl::default();
    let mut rows = Overlay::new(&*empty);
    let context = ApplyContext { index: 0, term: 0, stamp: TimestampMs(0) };
    ControlMachine.apply(&mut rows, context, &ControlMachine::encode(command)).unwrap();
    for (key, value) in rows.into_changes() {
        control.change(key, value).unwrap();
    }
    control
}

/// A share of a prefix with two tables, its recipient with a token, a user with an Allow and a Deny, and a group
/// that may write a table and a namespace.
fn backed_up() -> OfflineControl {
    let put_policy = |name: &str, effect| {
        Kind::PutPolicy(PutPolicy {
            name: name.to_owned(),
            document: policy(&[(effect, "s3:*")]),
            based_on: None,
        })
    };
    let mut control = bootstrapped();
    for command in [
        Kind::CreateShare(share()),
        Kind::PutRecipient(PutRecipient {
            recipient_id: bytes(RECIPIENT),
            name: "acme".to_owned(),
            grant: vec![bytes(SHARE)],
            ..PutRecipient::default()
        }),
        Kind::CreateToken(CreateToken {
            token_id: bytes(TOKEN),
            recipient_id: bytes(RECIPIENT),
            secret_hash: vec![1; 32].into(),
            ..CreateToken::default()
        }),
        put_policy("open", "Allow"),
        put_policy("closed", "Deny"),
        Kind::PutUser(PutUser {
            user: Some(UserRow {
                name: "ann".to_owned(),
                enabled: true,
                policies: vec!["open".to_owned(), "closed".to_owned()],
                ..UserRow::default()
            }),
            based_on: None,
        }),
    ] {
        assert_eq!(control.apply(command).unwrap(), None);
    }
    let grant = TableGrant { warehouse: "lake".to_owned(), write: true, ..TableGrant::default() };
    let table_grants = vec![
        TableGrant { table_uuid: bytes(TABLE), ..grant.clone() },
        TableGrant { namespace: vec!["n".to_owned()], ..grant },
    ];
    let team =
        GroupRow { name: "team".to_owned(), enabled: true, table_grants, ..GroupRow::default() };
    control
        .change(edits::Object::Group(team.name.clone()).key(), Some(team.encode_to_vec().into()))
        .unwrap();
    control
}

/// A change by a node whose clock is an hour behind the backup's.
fn record(revision: u64, object: &str, name: &str, mut after: Value) -> AuditRecord {
    let mut before = json!({ "recipient": "acme" });
    for state in [&mut before, &mut after] {
        if object == "table" && state.is_object() {
            state["source"] = name.replace("s.", "s3://lake/").into();
        }
    }
    let change = json!({ "object": object, "name": name, "before": before, "after": after });
    AuditRecord {
        time: print_time(TimestampMs(BACKUP_MS - 3_600_000)),
        outcome: AuditOutcome::Success,
        revision: Some(revision),
        share_id: Some(SHARE.to_string()),
        changes: vec![serde_json::from_value(change).unwrap()],
        ..AuditRecord::default()
    }
}

/// Each record is in the journal of another node. Returns the state, and whether each listed change was repeated.
fn restore(feature_level: u32, records: Vec<AuditRecord>) -> (ControlView, Vec<bool>) {
    let cluster = ClusterId(SHARE);
    let backup = Summary {
        id: BackupId::new(cluster, TimestampMs(BACKUP_MS), &SeededRandom::new(1)),
        cluster,
        created_ms: BACKUP_MS,
        feature_level,
        index_groups: Vec::new(),
        objects: 0,
        key_id: String::new(),
        parts: 0,
        bytes: 0,
    };
    let survey = |record| Survey {
        cluster,
        taken_ms: BACKUP_MS,
        has_metadata: false,
        drives: Vec::new(),
        journal: Some(Journal::new(vec![record], Vec::new())),
    };
    let surveys: Vec<Survey> = records.into_iter().rev().map(survey).collect();
    let replay = Replay::new(&backup, &surveys);
    let mut control = backed_up();
    let locks = replay.locks();
    let revision = control.view().unwrap().revision();
    let listed =
        replay.run(&mut control, revision, Default::default(), locks).unwrap().restrictions;
    let repeated = listed.iter().map(|one| one.repeatable).collect();
    (control.view().unwrap(), repeated)
}

#[test]
fn only_the_last_certain_state_after_the_backup_lifts_a_revocation() {
    let revoke = |revision| record(revision, "grant", "sales", Value::Null);
    let grant = record(LATER + 1, "grant", "Sales", json!({ "recipient": "ACME" }));
    let uncertain = AuditRecord { outcome: AuditOutcome::Unknown, ..grant.clone() };
    for (records, is_granted) in [
        (vec![revoke(LATER)], false),
        (vec![revoke(1)], true),
        (vec![revoke(LATER), grant.clone()], true),
        (vec![revoke(LATER), uncertain], false),
        (vec![grant, revoke(LATER + 2)], false),
    ] {
        let (view, listed) = restore(RECORDED_CHANGES_LEVEL, records);
        assert_eq!(view.is_granted(RECIPIENT, SHARE).unwrap(), is_granted);
        assert_eq!(listed.is_empty(), is_granted);
    }
}

/// The group's grant on the table, which has this name by now, becomes read, write or none.
fn table_grant(revision: u64, name: &str, write: Option<bool>) -> AuditRecord {
    let state = |write: bool| json!({ "tableGrant": { "group": "team", "warehouse": "lake", "tableId": TABLE.to_string(), "write": write } });
    let change = json!({ "object": "tableGrant", "name": name, "before": state(true), "after": write.map(state) });
    let changes = vec![serde_json::from_value(change).unwrap()];
    AuditRecord { changes, ..record(revision, "tableGrant", name, Value::Null) }
}

/// Whether each of the group's grants allows writing.
fn grants_of_team(view: &ControlView) -> Vec<bool> {
    view.group("team").unwrap().unwrap().table_grants.iter().map(|grant| grant.write).collect()
}

#[test]
fn a_table_grant_permits_no_more_than_its_last_certain_state() {
    let revoke = table_grant(LATER, "lake/n/t", None);
    let again = |write| table_grant(LATER + 1, "lake/n/renamed", Some(write));
    let uncertain = AuditRecord { outcome: AuditOutcome::Unknown, ..again(true) };
    for (records, expected) in [
        (vec![revoke.clone()], &[true][..]),
        (vec![table_grant(1, "lake/n/t", None)], &[true, true]),
        (vec![revoke.clone(), again(true)], &[true, true]),
        (vec![revoke.clone(), again(false)], &[false, true]),
        (vec![revoke, uncertain], &[true]),
    ] {
        let (view, listed) = restore(RECORDED_CHANGES_LEVEL, records);
        assert_eq!(grants_of_team(&view), expected);
        assert_eq!(listed.is_empty(), expected == [true, true]);
    }
}

#[test]
fn a_group_loses_its_grants_if_it_was_replaced_or_stays_enabled_only_to_deny() {
    let group = |revision, after| record(revision, "group", "team", after);
    let (view, _) = restore(RECORDED_CHANGES_LEVEL, vec![group(LATER, json!({ "enabled": true }))]);
    assert_eq!(grants_of_team(&view), [true, true]);
    let replaced = vec![group(LATER, Value::Null), group(LATER + 1, json!({ "enabled": true }))];
    let disabled = vec![
        AuditRecord {
            outcome: AuditOutcome::Unknown,
            ..group(LATER, json!({ "enabled": true, "policies": ["closed"] }))
        },
        AuditRecord {
            outcome: AuditOutcome::Unknown,
            ..group(LATER + 1, json!({ "enabled": false }))
        },
    ];
    for records in [replaced, disabled] {
        let (view, _) = restore(RECORDED_CHANGES_LEVEL, records);
        assert!(view.group("team").unwrap().unwrap().enabled && grants_of_team(&view).is_empty());
    }
}

#[test]
fn a_table_that_was_filtered_leaves_the_share_and_is_not_discovered_again() {
    let filtered =
        record(LATER, "table", "s.a", json!({ "rowFilter": "sha256:1", "history": true }));
    let shortened = record(LATER, "table", "s.b", json!({ "history": true, "startVersion": 4 }));
    let (view, listed) = restore(RECORDED_CHANGES_LEVEL, vec![filtered, shortened]);
    assert_eq!(listed, [true, true]);
    assert_eq!(view.table(SHARE, "s", "a").unwrap(), None);
    let source = view.schema(SHARE, "s").unwrap().unwrap().source.unwrap();
    assert_eq!(source.exclude, ["a"]);
    assert_eq!(view.table(SHARE, "s", "b").unwrap().unwrap().start_version, 4);
}

#[test]
fn a_later_table_is_excluded_only_if_it_was_restricted() {
    let filtered = record(LATER, "table", "s.new", json!({ "columns": ["id"] }));
    let whole = record(LATER, "table", "s.whole", json!({ "history": true }));
    let (view, _) = restore(RECORDED_CHANGES_LEVEL, vec![filtered, whole]);
    let source = view.schema(SHARE, "s").unwrap().unwrap().source.unwrap();
    assert_eq!(source.exclude, ["new"]);
}

#[test]
fn a_later_table_is_excluded_if_it_withheld_history_or_deleted_rows() {
    for last in [
        json!({ "history": false }),
        json!({ "history": true, "startVersion": 2 }),
        json!({ "history": true, "rewrite": true }),
    ] {
        let (view, _) =
            restore(RECORDED_CHANGES_LEVEL, vec![record(LATER, "table", "s.new", last.clone())]);
        let source = view.schema(SHARE, "s").unwrap().unwrap().source.unwrap();
        assert_eq!(source.exclude, ["new"], "{last}");
    }
}

#[test]
fn discovery_is_repeated_only_with_the_change_of_its_source() {
    let left = AuditRecord {
        principal: Some("lakeport:discovery".to_owned()),
        ..record(LATER + 1, "table", "s.a", Value::Null)
    };
    let (view, listed) = restore(RECORDED_CHANGES_LEVEL, vec![left.clone()]);
    assert!(listed.is_empty() && view.table(SHARE, "s", "a").unwrap().is_some());
    let source = record(LATER, "source", "s.*", json!({ "exclude": ["a*"], "history": false }));
    let (view, _) = restore(RECORDED_CHANGES_LEVEL, vec![source, left]);
    assert_eq!(view.table(SHARE, "s", "a").unwrap(), None);
    assert!(!view.table(SHARE, "s", "b").unwrap().unwrap().history);
}

#[test]
fn a_rotated_token_ends_and_a_user_keeps_a_deny() {
    let end = TimestampMs(BACKUP_MS + 1_000);
    let rotated =
        record(LATER, "token", &TOKEN.to_string(), json!({ "expiresAt": print_time(end) }));
    let user = record(LATER, "user", "ann", json!({ "enabled": true, "policies": ["readwrite"] }));
    let (view, listed) = restore(RECORDED_CHANGES_LEVEL, vec![rotated, user]);
    assert_eq!(listed, [true, true]);
    assert_eq!(view.token(TOKEN).unwrap().unwrap().expires, Some(end));
    let [kept] = &view.user("ann").unwrap().unwrap().policies[..] else { panic!("one policy") };
    let kept = Statements::of(&view.policy(kept).unwrap().unwrap().document);
    assert!(kept.is_within(&Statements::of(&policy(&[("Deny", "s3:*")]))));
}

#[test]
fn records_of_an_earlier_release_are_read_by_their_path() {
    let old = |method: &str, path: &str, action: &str, detail: &str| AuditRecord {
        time: print_time(TimestampMs(BACKUP_MS + 1_000)),
        outcome: AuditOutcome::Success,
        method: method.to_owned(),
        path: Some(format!("{BASE}{path}")),
        action: Some(action.to_owned()),
        detail: Some(detail.to_owned()),
        ..AuditRecord::default()
    };
    let records = vec![
        old("DELETE", &format!("/tokens/{TOKEN}"), "", ""),
        old("DELETE", "/users/%61nn", "", ""),
        old("POST", "/recipients/acme/revoke", "", r#"recipient=acme shares=["sales"]"#),
        old("PATCH", "/shares/sales", "admin:DeltaSharingUpdateShare", ""),
    ];
    let (view, listed) = restore(RECORDED_CHANGES_LEVEL - 1, records);
    assert_eq!(listed, [true, true, true, false]);
    assert_eq!((view.token(TOKEN).unwrap(), view.user("ann").unwrap()), (None, None));
    assert!(!view.is_granted(RECIPIENT, SHARE).unwrap());
}

#[test]
fn a_policy_is_tighter_only_if_it_evidently_gives_nothing_new() {
    let is_within = |new: &str, old: &str| Statements::of(new).is_within(&Statements::of(old));
    let all = ("Allow", "s3:*");
    let get = ("Allow", "s3:GetObject");
    for (loose, tight) in [
        (policy(&[all]), policy(&[get])),
        (policy(&[all]), policy(&[all, ("Deny", "s3:PutObject")])),
        (policy(&[get]), String::new()),
        (String::new(), policy(&[("Deny", "s3:*")])),
    ] {
        assert!(is_within(&tight, &loose) && !is_within(&loose, &tight));
    }
    let own = policy(&[get]);
    for other in [policy(&[("Allow", "s3:PutObject")]), own.replace("Action", "NotAction")] {
        assert!(!is_within(&own, &other) && !is_within(&other, &own));
    }
}
