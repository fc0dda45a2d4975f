//! Measures queries of a table of N files, without sockets and drives:
//! `cargo bench -p lakeport-sharing-delta -- N`.

#[path = "../tests/it/support.rs"]
#[allow(dead_code, clippy::unwrap_used, reason = "the tests use it, and the rest")]
mod support;

use axum::body::Body;
use futures::StreamExt as _;
use serde_json::json;
use std::time::{Duration, Instant};
use support::{World, add, info, metadata, protocol, request};
use tower::ServiceExt as _;

fn resident_kb() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|kb| kb.parse().ok()).unwrap_or(0)
}

/// Reads an answer without keeping it: when its first bytes came, its lines and its bytes.
async fn drain(world: &World) -> (Duration, usize, usize) {
    let path = "/shares/sales/schemas/s/tables/orders/query";
    let mut request = request("POST", path, &[], Body::from("{}"));
    request.extensions_mut().insert(info());
    let began = Instant::now();
    let response = world.router.clone().oneshot(request).await;
    let mut body = response.expect("never fails").into_body().into_data_stream();
    let mut first = None;
    let mut lines = 0;
    let mut bytes = 0;
    while let Some(chunk) = body.next().await {
        let chunk = chunk.expect("the answer is whole");
        first.get_or_insert_with(|| began.elapsed());
        lines += chunk.iter().filter(|b| **b == b'\n').count();
        bytes += chunk.len();
    }
    (first.unwrap_or_default(), lines, bytes)
}

#[tokio::main(flavor = "multi_thread")]
async fn main() {
    // Cargo adds words of its own.
    let mut words = std::env::args().skip(1);
    let n: i64 = words.find_map(|n| n.parse().ok()).unwrap_or(100_000);
    // Where there are several, it is looked up which of them holds each file.
    for nodes in [&[5][..], &[5, 6, 7]] {
        measure(nodes, n).await;
    }
}

async fn measure(nodes: &[u64], n: i64) {
    let world = World::of_nodes(nodes).await;
    let files: Vec<_> = (0..n)
        .map(|n| {
            add(
                &format!(
                    "p=a/part-{n:05}-5fba94ed-9794-4965-ba6e-6ee3c0d22af9-c000.snappy.parquet"
                ),
                "a",
                n,
                n,
            )
        })
        .collect();
    let mut version = 0;
    world.commit(version, &[protocol(), metadata(json!({}))]);
    for chunk in files.chunks(10_000) {
        version += 1;
        world.commit(version, chunk);
    }
    for round in ["cold", "warm", "again"] {
        let before = resident_kb();
        let began = Instant::now();
        let (first, n_lines, bytes) = drain(&world).await;
        let took = began.elapsed();
        println!(
            "{} nodes, {round}: first bytes {first:?}, all {took:?}, {n_lines} lines, {bytes} bytes, {:.0} files/s, peak {} kB over {before} kB",
            nodes.len(),
            n as f64 / took.as_secs_f64(),
            resident_kb() - before,
        );
    }
}
