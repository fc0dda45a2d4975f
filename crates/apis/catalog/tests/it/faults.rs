//! Answers when control state fails. A client deletes the files of a commit that it takes for failed, so
//! what was made is never called a failure.

use crate::lossy::Fault;
use crate::support::{World, append, main_at, text};
use serde_json::json;

#[tokio::test]
async fn what_was_not_proposed_may_be_sent_again() {
    let world = World::new().await;
    let table = world.table("t").await;
    let files = world.files().await;
    for (fault, status, kind) in [
        (Fault::Unavailable, 429, "TooManyRequestsException"),
        (Fault::OutOfSpace, 503, "ServiceUnavailableException"),
    ] {
        world.metadata.inject(&[fault]);
        let refused = world.commit("t", main_at(None), append(&table, 1)).await;
        refused.is(status, kind);
        assert_eq!(refused.header("retry-after"), "1");
        assert_eq!(world.files().await, files, "its file is gone");
    }
    let now = world.get("/lake/namespaces/n/tables/t").await.ok();
    assert_eq!(now["metadata-location"], table["metadata-location"]);
}

/// A leader died with the commit, or with the news of it. The server finds out which, and makes the
/// commit once.
#[tokio::test(start_paused = true)]
async fn a_lost_outcome_is_found_out() {
    let world = World::new().await;
    let table = world.table("t").await;
    let lost = [
        vec![Fault::AnswerLost],
        vec![Fault::CommandLost],
        vec![Fault::CommandLost, Fault::Unavailable, Fault::AnswerLost],
        vec![Fault::AnswerLost, Fault::Unavailable],
    ];
    for (number, faults) in (1..).zip(lost) {
        world.metadata.inject(&faults);
        let parent = (number > 1).then_some(number - 1);
        let committed = world.commit("t", main_at(parent), append(&table, number)).await.ok();
        assert!(world.metadata.is_over());
        let now = world.get("/lake/namespaces/n/tables/t").await.ok();
        assert_eq!(now["metadata"], committed["metadata"], "{faults:?}");
        assert_eq!(now["metadata"]["snapshots"].as_array().unwrap().len() as i64, number);
        assert!(world.read(text(&now, "metadata-location")).await.is_some());
    }
    // A creation and a removal, too.
    world.metadata.inject(&[Fault::AnswerLost]);
    let made = world.table("u").await;
    let now = world.get("/lake/namespaces/n/tables/u").await.ok();
    assert_eq!(now["metadata"], made["metadata"]);
    world.metadata.inject(&[Fault::AnswerLost]);
    world.delete("/lake/namespaces/n/tables/u").await.done();
    world.metadata.inject(&[Fault::AnswerLost]);
    let rename = json!({"source": {"namespace": ["n"], "name": "t"},
        "destination": {"namespace": ["n"], "name": "v"}});
    world.post("/lake/tables/rename", rename).await.done();
    assert_eq!(world.head("/lake/namespaces/n/tables/v").await, 204);
}

#[tokio::test(start_paused = true)]
async fn what_nobody_knows_is_called_unknown_and_keeps_its_files() {
    let world = World::new().await;
    let table = world.table("t").await;
    let mut faults = vec![Fault::AnswerLost];
    faults.extend([Fault::Unavailable; 200]);
    world.metadata.inject(&faults);
    let unknown = world.commit("t", main_at(None), append(&table, 1)).await;
    unknown.is(500, "CommitStateUnknownException");
    assert!(!unknown.headers.contains_key("retry-after"));
    // It was made, and all of it is there.
    let now = world.other_node().get("/lake/namespaces/n/tables/t").await.ok();
    assert_eq!(now["metadata"]["current-snapshot-id"], 1);
}

/// Others may have gone on from a file that is gone. If they have not, no number of tries helps.
#[tokio::test]
async fn lost_metadata_are_called_so_at_once() {
    const TABLE: &str = "/lake/namespaces/n/tables/t";
    let world = World::new().await;
    let first = world.table("t").await;
    let set = json!([{"action": "set-properties", "updates": {"a": "1"}}]);
    let last = world.commit("t", json!([]), set.clone()).await.ok();
    let file = text(&last, "metadata-location");
    world.lose(file).await;

    let other = world.other_node();
    let n_views = world.metadata.n_views();
    let failed = other.commit("t", json!([]), set).await;
    failed.is(500, "CommitStateUnknownException");
    let error = failed.json()["error"].clone();
    assert!(text(&error, "message").contains(file), "{error}");
    let n_views = world.metadata.n_views() - n_views;
    assert!(n_views < 32, "control state was read {n_views} times");
    other.get(TABLE).await.is(500, "InternalServerError");

    // An earlier state brings the table back.
    let back =
        json!({"name": "t", "metadata-location": first["metadata-location"], "overwrite": true});
    let path = "/lake/namespaces/n/register";
    other.post(path, back).await.ok();
    assert_eq!(other.get(TABLE).await.ok()["metadata"], first["metadata"]);
}
