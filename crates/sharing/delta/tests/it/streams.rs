//! Answers under way: early, whole or visibly broken off.

use crate::support::{World, add, error_code, metadata, protocol};
use futures::StreamExt as _;
use serde_json::{Value, json};
use std::time::Duration;

/// A log whose newest commit has many files and whose oldest, which a scan reads last, is no JSON.
fn ends_badly(world: &World, n_files: i64) {
    world.commit(0, &[json!("this is no action")]);
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..n_files).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(1, &actions);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_files_come_in_one_stream() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..3_000).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    for _ in 0..2 {
        let answer = world.query(&json!({}), &[]).await;
        let files = answer.files();
        let ids: std::collections::HashSet<_> =
            files.iter().map(|f| f["id"].as_str().unwrap()).collect();
        assert_eq!((files.len(), ids.len()), (3_000, 3_000));
    }
}

/// A scan of a million files that are all left out kept its client waiting for the first line until
/// its end.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_line_does_not_wait_for_files_that_are_left_out() {
    let world = World::new().await;
    ends_badly(&world, 40_000);
    let (status, parts, is_whole) = world.stream(&json!({"predicateHints": ["p = 'b'"]})).await;
    // The head was sent before the scan came to its end, or it would have been an error.
    assert_eq!((status.as_u16(), parts.len(), is_whole), (200, 1, false));
    let lines = parts[0].split(|b| *b == b'\n').filter(|l| !l.is_empty());
    assert_eq!(lines.count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_that_lacks_files_never_looks_whole() {
    let world = World::new().await;
    ends_badly(&world, 20_000);
    let (status, parts, is_whole) = world.stream(&json!({})).await;
    assert_eq!((status.as_u16(), is_whole), (200, false));
    assert!(parts.len() > 1);
    for part in parts {
        for line in part.split(|b| *b == b'\n').filter(|l| !l.is_empty()) {
            assert!(serde_json::from_slice::<Value>(line).is_ok());
        }
    }
    // A short one is read to its end before anything is sent.
    ends_badly(&world, 3);
    let answer = world.query(&json!({}), &[]).await;
    assert_eq!(error_code(&answer), (400, "UNSUPPORTED_OPERATION".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_left_out_of_a_remembered_table_is_two_lines() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..10_000).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    for _ in 0..3 {
        let answer = world.query(&json!({"predicateHints": ["p = 'b'"]}), &[]).await;
        assert_eq!(answer.lines().len(), 2);
        let one = world.query(&json!({"predicateHints": ["n = 9999"]}), &[]).await;
        assert_eq!(one.files().len(), 1);
    }
}

/// A connection sends when a body pauses, or when it has gathered 400 kB: the first line of a
/// remembered table of a thousand files waited for 340 signatures.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_part_is_short_and_followed_by_a_pause() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..1_000).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    assert_eq!(world.query(&json!({}), &[]).await.files().len(), 1_000);
    for _ in 0..3 {
        let mut body = world.body(&json!({})).await;
        let first = body.next().await.unwrap().unwrap();
        let n_lines = first.iter().filter(|b| **b == b'\n').count();
        assert!((3..40).contains(&n_lines), "{n_lines} lines");
        assert!(futures::poll!(body.next()).is_pending());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_goes_away_frees_its_thread() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..30_000).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    // More than there are threads: each is given up behind its first part.
    for _ in 0..8 {
        let part = world.body(&json!({})).await.next().await;
        assert!(part.unwrap().is_ok());
    }
    let answer = world.query(&json!({}), &[]).await;
    assert_eq!(answer.files().len(), 30_000);
}

/// The lines went on for as long as the client read, also when its token was gone.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_answer_ends_with_its_token() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..30_000).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    let mut body = world.body(&json!({})).await;
    let mut part = body.next().await;
    world.remove_token().await;
    // A client that needs two seconds for all parts; one is what a revocation may take.
    while let Some(Ok(_)) = part {
        tokio::time::sleep(Duration::from_millis(20)).await;
        part = body.next().await;
    }
    assert!(part.is_some(), "it ended as if it were whole");
}
