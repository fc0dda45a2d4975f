//! Commits per second of one index group, on a real store in a folder.
//!
//! ```text
//! cargo run --release -p lakeport-cluster --example commits -- [FOLDER] [GUARD_FOLDER] [KEYS]
//! ```
//! Prints, for 1, 8, 64 and 256 proposers: commits a second, median and 99th percentile; the same
//! for linearizable reads; and how long a restart takes until a read is answered. With KEYS it
//! commits on until the group has that many objects, and lists them all, page by page, five times.
//! Without a guard folder the vote guard is off. Results with their setting are in `docs/reference/performance.md`.

use lakeport_cluster::{Bootstrap, ClusterNode, Deps, FAMILIES, Settings};
use lakeport_env::SystemClock;
use lakeport_kv::{Durability, Kv, WriteBatch};
use lakeport_kv_rocksdb::{RocksKv, RocksOptions};
use lakeport_metadata::MetadataClient;
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_proto::control::{IndexGroupRow, Initialize, NodeRow, PoolRow};
use lakeport_proto::index::{
    BucketSettings, CommitVersion, CreateBucket, ListObjects, Lookup, ObjectVersion,
    answer::Kind as Answer, body::Kind as BodyKind, command::Kind as Command, query::Kind as Query,
};
use lakeport_types::{IndexGroupId, NodeId};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const GROUP: IndexGroupId = IndexGroupId(1);
const SPAN: Duration = Duration::from_secs(4);
/// Size of the records committed: what a striped object's record takes, about.
const INLINE_BYTES: usize = 256;

fn bootstrap() -> Bootstrap {
    let node = NodeRow {
        node_id: 1,
        cluster_address: "127.0.0.1:9010".into(),
        api_address: "127.0.0.1:9000".into(),
        feature_level: FEATURE_LEVEL,
        ..NodeRow::default()
    };
    let pool = PoolRow { pool_id: 1, name: "default".into(), ..PoolRow::default() };
    let group =
        |index_group| IndexGroupRow { index_group, voters: vec![1], ..IndexGroupRow::default() };
    Bootstrap {
        node: NodeId(1),
        command: Initialize {
            cluster_id: bytes::Bytes::from_static(b"sixteen bytes id"),
            feature_level: FEATURE_LEVEL,
            nodes: vec![node],
            pools: vec![pool],
            index_groups: (1..=8).map(group).collect(),
            ..Initialize::default()
        },
    }
}

fn settings(guard: Option<&Path>) -> Settings {
    let mut settings = Settings::new(|report| {
        eprintln!("fatal: {report}");
        std::process::exit(1);
    });
    settings.guard_dirs = guard.map(Path::to_owned).into_iter().collect();
    settings
}

fn deps(dir: &Path) -> Deps {
    let kv = RocksKv::open(dir, &FAMILIES, RocksOptions::default()).expect("the store opens");
    Deps::alone(Arc::new(kv), Arc::new(SystemClock::new()))
}

fn commit(n: u64) -> Command {
    Command::CommitVersion(CommitVersion {
        bucket_id: 1,
        range_epoch: 1,
        key: format!("key-{n:012}"),
        object: Some(ObjectVersion {
            nonce: bytes::Bytes::copy_from_slice(&n.to_be_bytes()),
            size: INLINE_BYTES as u64,
            etag: "d41d8cd98f00b204e9800998ecf8427e".into(),
            owner: "bench".into(),
            body: Some(lakeport_proto::index::Body {
                kind: Some(BodyKind::Inline(vec![7; INLINE_BYTES].into())),
            }),
            ..ObjectVersion::default()
        }),
        ..CommitVersion::default()
    })
}

/// What the drive and the store alone take, for comparison.
fn measure_raw(dir: &Path) {
    let kv = RocksKv::open(dir, &FAMILIES, RocksOptions::default()).expect("the store opens");
    let started = Instant::now();
    let cpu = cpu_ticks();
    let mut took = Vec::new();
    while started.elapsed() < SPAN {
        let mut batch = WriteBatch::new();
        batch.put(FAMILIES[0], took.len().to_be_bytes(), [7; 300]);
        let begin = Instant::now();
        kv.write(batch, Durability::Synced).expect("written");
        took.push(begin.elapsed());
    }
    let seconds = started.elapsed().as_secs_f64();
    report("raw sync", 1, seconds, cpu_ticks() - cpu, took);
}

/// Processor time of this process so far, in ticks of 10 ms.
fn cpu_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name of the program is in brackets and may hold anything.
    let rest = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
    let fields: Vec<&str> = rest.split(' ').collect();
    let field = |at: usize| fields.get(at).and_then(|f| f.parse().ok()).unwrap_or(0u64);
    field(11) + field(12)
}

fn report(what: &str, n: usize, seconds: f64, cpu: u64, mut all: Vec<Duration>) {
    all.sort_unstable();
    let at = |part: usize| all[(all.len() - 1) * part / 100].as_secs_f64() * 1e6;
    println!(
        "{what:8} c={n:<4} {:>9.0}/s   p50 {:>7.0} us   p99 {:>7.0} us   cpu {:>6.1} us each",
        all.len() as f64 / seconds,
        at(50),
        at(99),
        cpu as f64 * 1e4 / all.len() as f64,
    );
}

/// Runs `work` from `n` tasks at once and prints what they got done.
async fn measure<F, Fut>(what: &str, n: usize, work: F)
where
    F: Fn() -> Fut + Clone + Send + 'static,
    Fut: Future<Output = ()> + Send,
{
    let started = Instant::now();
    let cpu = cpu_ticks();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..n {
        let work = work.clone();
        tasks.spawn(async move {
            let mut took = Vec::new();
            while started.elapsed() < SPAN {
                let begin = Instant::now();
                work().await;
                took.push(begin.elapsed());
            }
            took
        });
    }
    let mut all = Vec::new();
    while let Some(took) = tasks.join_next().await {
        all.extend(took.expect("a worker ended well"));
    }
    let seconds = started.elapsed().as_secs_f64();
    report(what, n, seconds, cpu_ticks() - cpu, all);
}

/// Commits keys `from..to`, from many tasks at once.
async fn fill(client: &Arc<dyn MetadataClient>, from: u64, to: u64) {
    let started = Instant::now();
    let next = Arc::new(AtomicU64::new(from));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..256 {
        let client = Arc::clone(client);
        let next = Arc::clone(&next);
        tasks.spawn(async move {
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                if n >= to {
                    return;
                }
                let outcome = client.propose_index(GROUP, commit(n)).await;
                outcome.expect("committed");
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.expect("a worker ended well");
    }
    let n = to.saturating_sub(from);
    let rate = n as f64 / started.elapsed().as_secs_f64();
    println!("fill {n} keys {rate:.0}/s");
}

/// Lists the bucket to its end as the S3 API does, and checks that every key is there.
async fn list(client: &Arc<dyn MetadataClient>, keys: u64) {
    let started = Instant::now();
    let cpu = cpu_ticks();
    let mut found = 0;
    let mut after = String::new();
    let mut took = Vec::new();
    loop {
        let query = ListObjects { bucket_id: 1, after, max_keys: 1000, ..ListObjects::default() };
        let begin = Instant::now();
        let answer = client.query_index(GROUP, Query::ListObjects(query)).await.expect("answered");
        took.push(begin.elapsed());
        let Answer::Objects(page) = answer else {
            panic!("a page is due, {answer:?} came");
        };
        found += page.objects.len() as u64;
        after = page.next_after;
        if !page.truncated {
            break;
        }
    }
    assert_eq!(found, keys, "a listing has every key once");
    took.sort_unstable();
    let seconds = started.elapsed().as_secs_f64();
    println!(
        "list {found} keys {:.0} keys/s p50 {} us p99 {} us cpu {:.2} us each",
        found as f64 / seconds,
        took[took.len() / 2].as_micros(),
        took[took.len() * 99 / 100].as_micros(),
        (cpu_ticks() - cpu) as f64 * 1e4 / found as f64,
    );
}

#[tokio::main]
async fn main() {
    let mut args = std::env::args_os().skip(1).map(PathBuf::from);
    let folder = args.next();
    let guard = args.next();
    let keys = args.next().map(|keys| {
        let keys = keys.to_string_lossy().parse::<u64>();
        keys.expect("KEYS is a number")
    });
    let temporary = tempfile::tempdir().expect("a temporary folder");
    let folder = folder.unwrap_or_else(|| temporary.path().join("kv"));
    measure_raw(&folder.with_extension("raw"));
    let node =
        ClusterNode::initialize(bootstrap(), settings(guard.as_deref()), deps(&folder)).await;
    let node = node.expect("the cluster is bootstrapped");
    let client = node.client();
    let bucket = Command::CreateBucket(CreateBucket {
        bucket_id: 1,
        name: "bench".into(),
        settings: Some(BucketSettings::default()),
        owner: "bench".into(),
    });
    let created = client.propose_index(GROUP, bucket).await;
    println!("guard: {}", if guard.is_some() { "on" } else { "off" });
    println!("bucket: {:?}", created.is_ok());

    let next = Arc::new(AtomicU64::new(0));
    for n in [1, 8, 64, 256] {
        let client = client.clone();
        let next = next.clone();
        measure("commit", n, move || {
            let client = client.clone();
            let n = next.fetch_add(1, Ordering::Relaxed);
            async move {
                let outcome = client.propose_index(GROUP, commit(n)).await;
                let outcome = outcome.expect("committed");
                assert!(
                    matches!(outcome, lakeport_proto::index::outcome::Kind::Committed(_)),
                    "{outcome:?}"
                );
            }
        })
        .await;
    }
    let written = next.load(Ordering::Relaxed);
    for n in [1, 8, 64] {
        let client = client.clone();
        let next = next.clone();
        measure("lookup", n, move || {
            let client = client.clone();
            let n = next.fetch_add(7919, Ordering::Relaxed) % written;
            async move {
                let lookup =
                    Lookup { bucket_id: 1, key: format!("key-{n:012}"), ..Lookup::default() };
                let answer = client.query_index(GROUP, Query::Lookup(lookup)).await;
                answer.expect("answered");
            }
        })
        .await;
    }
    if let Some(keys) = keys {
        fill(&client, written, keys).await;
        for _ in 0..5 {
            list(&client, keys.max(written)).await;
        }
    }
    node.shutdown().await;
    drop((client, node));
    // The groups let go of the store a moment after they ended.
    let deps = loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if RocksKv::open(&folder, &FAMILIES, RocksOptions::default()).is_ok() {
            break deps_after(&folder).await;
        }
    };
    let begin = Instant::now();
    let node = ClusterNode::start(settings(guard.as_deref()), deps).await;
    let node = node.expect("the node starts again");
    let lookup = Lookup { bucket_id: 1, key: "key-000000000001".into(), ..Lookup::default() };
    let answer = node.client().query_index(GROUP, Query::Lookup(lookup)).await;
    answer.expect("answered");
    println!(
        "restart of 9 groups until a read is answered: {:.0} ms",
        begin.elapsed().as_secs_f64() * 1e3
    );
    node.shutdown().await;
}

async fn deps_after(folder: &Path) -> Deps {
    tokio::time::sleep(Duration::from_millis(100)).await;
    deps(folder)
}
