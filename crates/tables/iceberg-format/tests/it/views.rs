//! Views: making them, and every update.

use crate::support::{NOW_MS, UUID, contains, data};
use lakeport_iceberg_format::{
    CommittedView, CreateView, Error, ViewCommit, ViewMetadata, commit_view,
};
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use serde_json::{Value, json};

const NOW: TimestampMs = TimestampMs(NOW_MS as u64);

fn view() -> ViewMetadata {
    ViewMetadata::parse(&data("v1/view.json")).unwrap()
}

fn try_commit(base: &ViewMetadata, updates: &Value) -> Result<CommittedView, Error> {
    let request = ViewCommit::parse(json!({"updates": updates}).to_string().as_bytes())?;
    commit_view(Some(base), &request.requirements, &request.updates, NOW)
}

fn changed(base: &ViewMetadata, updates: &Value) -> ViewMetadata {
    match try_commit(base, updates) {
        Ok(CommittedView::Changed(view)) => {
            assert_eq!(ViewMetadata::parse(view.to_json().as_bytes()).as_ref(), Ok(&*view));
            *view
        }
        other => panic!("{updates}: {other:?}"),
    }
}

fn check(updates: Value, expected: Value) {
    let found = serde_json::to_value(changed(&view(), &updates)).unwrap();
    assert!(contains(&found, &expected), "{updates}\ngives {found:#}");
}

fn check_refused(updates: Value, complaint: &str) {
    let error = try_commit(&view(), &updates).unwrap_err();
    assert!(error.to_string().contains(complaint), "{updates}: {error}");
    assert_eq!(error.class(), ErrorClass::InvalidInput);
}

fn version(sql: &str, dialect: &str) -> Value {
    json!({"version-id": 1, "schema-id": -1, "timestamp-ms": NOW_MS, "summary": {"engine-name": "Trino"},
        "default-namespace": ["sales"], "representations": [{"type": "sql", "sql": sql, "dialect": dialect}]})
}

fn schema(name: &str) -> Value {
    json!({"action": "add-schema", "schema": {"type": "struct", "schema-id": 0, "fields": [
        {"id": 1, "name": name, "required": false, "type": "long"}]}})
}

fn replace(sql: &str, dialect: &str) -> Value {
    json!([schema("n"), {"action": "add-view-version", "view-version": version(sql, dialect)},
        {"action": "set-current-view-version", "view-version-id": -1}])
}

#[test]
fn a_new_view() {
    let request = json!({"name": "v", "location": "s3://lake/v", "properties": {"comment": "c"},
        "schema": schema("n")["schema"], "view-version": version("SELECT 1", "spark")});
    let request = CreateView::parse(request.to_string().as_bytes()).unwrap();
    let view = request.metadata(UUID, "s3://lake/v/", NOW).unwrap();
    let expected = json!({
        "view-uuid": UUID.to_string(), "format-version": 1, "location": "s3://lake/v",
        "schemas": [{"schema-id": 0}], "current-version-id": 1, "properties": {"comment": "c"},
        "versions": [{"version-id": 1, "schema-id": 0}],
        "version-log": [{"version-id": 1, "timestamp-ms": NOW_MS}],
    });
    let found = serde_json::to_value(&view).unwrap();
    assert!(contains(&found, &expected), "{found:#}");
    assert_eq!(view.current_version().queries(), [("spark", "SELECT 1")]);
}

#[test]
fn replaced() {
    let expected = json!({
        "schemas": [{"schema-id": 1}, {"schema-id": 2}], "current-version-id": 3,
        "versions": [{}, {"owner": "anna"}, {"version-id": 3, "schema-id": 2}],
        "version-log": [{}, {}, {"version-id": 3, "timestamp-ms": NOW_MS}], "materialized": {"every-ms": 60000},
    });
    check(replace("SELECT 2", "spark"), expected);
    let once = changed(&view(), &replace("SELECT 2", "spark"));
    assert_eq!(try_commit(&once, &replace("SELECT 2", "spark")), Ok(CommittedView::Unchanged));
    let back =
        changed(&once, &json!([{"action": "set-current-view-version", "view-version-id": 1}]));
    assert_eq!(
        back.version_log().last().map(|e| (e.version_id, e.timestamp_ms)),
        Some((1, NOW_MS))
    );
}

#[test]
fn other_updates() {
    let set =
        |name: &str, value: &str| json!({"action": "set-properties", "updates": {name: value}});
    check(json!([set("a", "b")]), json!({"properties": {"a": "b", "comment": "orders per day"}}));
    check(
        json!([{"action": "remove-properties", "removals": ["comment"]}]),
        json!({"properties": {}}),
    );
    check(
        json!([{"action": "set-location", "location": "s3://lake/w/"}]),
        json!({"location": "s3://lake/w"}),
    );
    let same = json!([{"action": "assign-uuid", "uuid": view().uuid().to_string()},
        {"action": "upgrade-format-version", "format-version": 1}]);
    assert_eq!(try_commit(&view(), &same), Ok(CommittedView::Unchanged));
}

#[test]
fn refusals() {
    check_refused(
        json!([{"action": "assign-uuid", "uuid": UUID.to_string()}]),
        "UUID of a view can't be changed",
    );
    check_refused(
        json!([{"action": "upgrade-format-version", "format-version": 2}]),
        "2 is not supported",
    );
    check_refused(
        json!([{"action": "set-current-view-version", "view-version-id": -1}]),
        "no version was added",
    );
    check_refused(
        json!([{"action": "set-current-view-version", "view-version-id": 9}]),
        "9 does not exist",
    );
    check_refused(json!([{"action": "add-snapshot"}]), "unknown update action \"add-snapshot\"");
    let mut without_query = version("x", "spark");
    without_query["representations"] = json!([]);
    check_refused(
        json!([schema("n"), {"action": "add-view-version", "view-version": without_query}]),
        "updates[1].view-version.representations: a view needs a query",
    );
    check_refused(replace(" ", "spark"), "representations[0].sql: is empty");
    let unbound = json!([{"action": "add-view-version", "view-version": version("x", "y")}]);
    check_refused(unbound, "schema -1: none was added");
    let mut twice = version("x", "spark");
    let more = json!({"type": "sql", "sql": "y", "dialect": "SPARK"});
    twice["representations"].as_array_mut().unwrap().push(more);
    check_refused(
        json!([schema("n"), {"action": "add-view-version", "view-version": twice}]),
        "Cannot add multiple queries for dialect",
    );
    // Spark could no longer read what Trino has replaced.
    check_refused(replace("SELECT 2", "trino"), "the dialects");
    let mut allowed = replace("SELECT 2", "trino");
    let property =
        json!({"action": "set-properties", "updates": {"replace.drop-dialect.allowed": "true"}});
    allowed.as_array_mut().unwrap().push(property);
    check(allowed, json!({"current-version-id": 3}));
}

#[test]
fn old_versions_go() {
    let keep =
        json!([{"action": "set-properties", "updates": {"version.history.num-entries": "2"}}]);
    let mut view = changed(&view(), &keep);
    for n in 0..5 {
        view = changed(&view, &replace(&format!("SELECT {n}"), "spark"));
    }
    let ids: Vec<_> = view.versions().iter().map(|v| v.id).collect();
    assert_eq!(ids, [6, 7]);
    assert_eq!(view.version_log().len(), 2);
}

#[test]
fn requirements() {
    let commit = |base: Option<&ViewMetadata>, uuid: &str| {
        let body =
            json!({"requirements": [{"type": "assert-view-uuid", "uuid": uuid}], "updates": []});
        let request = ViewCommit::parse(body.to_string().as_bytes()).unwrap();
        commit_view(base, &request.requirements, &request.updates, NOW)
    };
    let view = view();
    assert_eq!(commit(Some(&view), &view.uuid().to_string()), Ok(CommittedView::Unchanged));
    let failed = commit(Some(&view), &UUID.to_string()).unwrap_err();
    assert_eq!(failed.class(), ErrorClass::PreconditionFailed);
    assert_eq!(commit(None, &UUID.to_string()), Err(Error::NotFound));
}
