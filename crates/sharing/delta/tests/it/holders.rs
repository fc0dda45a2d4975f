//! URLs name the holder of their file.

use crate::support::{World, add, metadata, protocol};
use serde_json::json;
use std::collections::BTreeMap;

const N_FILES: i64 = 600;

/// `s.orders` with many files in a store of three nodes.
async fn table_of_three_nodes() -> World {
    let world = World::of_nodes(&[5, 6, 7]).await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..N_FILES).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    world
}

/// Of each file of the table: its key, the endpoint that its URL begins with, and the node it names.
async fn named(world: &World) -> BTreeMap<String, (String, u64)> {
    let files = world.query(&json!({}), &[]).await.files();
    let named = files.iter().map(|file| {
        let url = file["url"].as_str().unwrap();
        let (endpoint, rest) = url.split_once("/lake/").unwrap();
        let (key, query) = rest.split_once('?').unwrap();
        let holder = query.split('&').find_map(|p| p.strip_prefix("lp_holder="));
        let holder = holder.unwrap().parse().unwrap();
        (key.to_owned(), (endpoint.to_owned(), holder))
    });
    named.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_spread_over_the_nodes_in_the_same_way_by_every_query() {
    let world = table_of_three_nodes().await;
    let first = named(&world).await;
    assert!(first.values().all(|(endpoint, _)| endpoint == "https://lake.example"));
    for node in [5, 6, 7] {
        let n = first.values().filter(|(_, holder)| *holder == node).count();
        assert!((160..240).contains(&n), "node {node} has {n} of {N_FILES} files");
    }
    assert_eq!(named(&world).await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_urls_lead_to_the_holder_itself() {
    let world = table_of_three_nodes().await;
    world.set("delta_sharing.urls", "direct").await;
    for (key, (endpoint, holder)) in named(&world).await {
        let expected = format!("http://node{holder}.example:9000");
        assert_eq!(endpoint, expected, "{key}");
    }
    // A node alone has only the address that its recipients were told.
    let alone = crate::support::orders().await;
    alone.set("delta_sharing.urls", "direct").await;
    for (endpoint, _) in named(&alone).await.values() {
        assert_eq!(endpoint, "https://lake.example");
    }
}
