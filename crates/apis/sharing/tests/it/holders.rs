//! URLs name a node that holds the file.

use crate::support::{World, add, metadata, protocol};
use lakeport_object::{BodyChecks, ObjectMeta, Precondition, PutRequest, body_of};
use lakeport_types::{BucketName, ObjectKey};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const N_FILES: i64 = 600;

/// `s.orders` with many files in a store of three nodes.
async fn table_of_three_nodes() -> World {
    let world = World::of_nodes(&[5, 6, 7]).await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..N_FILES).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    world
}

/// Writes the objects of the table, in their records or on drives.
async fn write_files(world: &World, size: usize) {
    let bucket = world.bucket().await;
    for n in 0..N_FILES {
        let request = PutRequest {
            bucket: &bucket,
            key: ObjectKey::new(format!("orders/{n}.parquet")).unwrap(),
            meta: ObjectMeta::default(),
            size: Some(size as u64),
            precondition: Precondition::default(),
            retry: None,
            checks: BodyChecks::default(),
        };
        let body = body_of(vec![7; size]);
        world.engine.put(request, body).await.unwrap();
    }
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
async fn each_url_names_a_holder_of_its_file() {
    let world = table_of_three_nodes().await;
    write_files(&world, 20_000).await;
    let bucket = BucketName::new("lake").unwrap();
    let bucket = world.engine.bucket(&bucket).await.unwrap();
    let named = named(&world).await;
    assert_eq!(named.len(), 600);
    let keys: Vec<String> = named.keys().cloned().collect();
    let holders = world.engine.holders(&bucket, &keys).await.unwrap();
    for ((key, (endpoint, holder)), holders) in named.iter().zip(&holders) {
        assert_eq!(endpoint, "https://lake.example");
        let holders: Vec<u64> = holders.iter().map(|node| node.0).collect();
        assert_eq!(holders, [*holder], "{key}");
    }
    let all: BTreeSet<u64> = named.values().map(|(_, holder)| *holder).collect();
    assert_eq!(all, [5, 6, 7].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_holder_this_node_is_named() {
    // There is no such bucket, so nothing can be found out; then the files are in their records.
    let world = table_of_three_nodes().await;
    let here = |named: BTreeMap<String, (String, u64)>| {
        named.len() == 600 && named.values().all(|(_, holder)| *holder == 5)
    };
    assert!(here(named(&world).await));
    write_files(&world, 100).await;
    assert!(here(named(&world).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_urls_lead_to_the_holder_itself() {
    let world = table_of_three_nodes().await;
    write_files(&world, 20_000).await;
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
