//! What the change log keeps for webhooks.

use super::harness::Group;
use super::replication::cursor;
use lakeport_proto::index::change_log_command::Kind as Log;
use lakeport_proto::index::*;

#[test]
fn a_filter_is_a_pattern_only_for_commands_with_a_source() {
    let mut group = Group::new();
    let rule = NotificationRule {
        kinds: ChangeKind::Put.bit(),
        prefix: "day%3D1/".into(),
        ..NotificationRule::default()
    };
    let rules = NotificationRules { rules: vec![rule], document: "x".into() };
    group.configure(set_bucket_settings::Change::Notifications(rules));
    group.put("day=1/old", "1");
    group.source = Some(RequestSource { id: 7, ..RequestSource::default() });
    group.put("day=1/new", "1");
    let changes: Vec<_> = group.changes().changes.into_iter().map(|c| (c.key, c.source)).collect();
    assert_eq!(changes, [("day=1/new".to_owned(), group.source.clone())]);
}

#[test]
fn queues_count_each_row_once_and_need_a_cursor() {
    let row = |queue, key: &'static str, value: &'static str| QueueRow {
        cursor: "hook".into(),
        queue,
        key: key.into(),
        value: value.into(),
    };
    let rows = vec![
        row(1, "a", "1"),
        row(1, "b", "1"),
        row(1, "b", "2"),
        row(1, "c", ""),
        row(2, "c", "1"),
    ];
    let mut group = Group::new();
    let edit = Log::EditQueues(EditQueues { rows });
    let command = command::Kind::ChangeLog(ChangeLogCommand { kind: Some(edit) });
    group.refused(command.clone(), Reason::InvalidCommand);
    group.change_log(Log::Put(cursor("hook", LogScope::Rules, 0)));
    group.ok(command.clone());
    group.ok(command);
    let ask = ReadChanges { after: 0, max: 10, queue: Some(row(1, "b", "")) };
    let answer::Kind::Changes(page) = group.query(query::Kind::ReadChanges(ask)) else { panic!() };
    assert_eq!(page.queued, [row(1, "b", "2")]);
    assert_eq!(page.queues.iter().map(|queue| queue.n_rows).collect::<Vec<_>>(), [2, 1]);

    group.change_log(Log::Remove("hook".into()));
    let rows = vec![row(1, "a", ""), row(1, "b", ""), row(2, "c", "")];
    group.change_log(Log::EditQueues(EditQueues { rows }));
    assert!(group.changes().queues.is_empty());
}
