//! Logs of real writers with bytes changed at random: the answer is a list or an error, and the
//! process and its threads live on.

use crate::support::{Lake, load};
use lakeport_table_read::{At, MemoryTableStore};
use lakeport_types::{ErrorClass, HasClass};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Cases for each log; `LAKEPORT_MUTATIONS` asks for more.
const CASES: u64 = 40;
/// Footers of the checkpoints, which hold the most to get wrong, are in the last bytes.
const TAIL: usize = 6_000;

/// A generator of numbers that are the same in every run.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, n: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % n.max(1) as u64).unwrap()
    }

    fn damage(&mut self, bytes: &mut Vec<u8>) {
        let from = match self.below(2) {
            0 => bytes.len().saturating_sub(TAIL),
            _ => 0,
        };
        match self.below(8) {
            0 => bytes.truncate(self.below(bytes.len())),
            1 => bytes.extend_from_slice(&[0xff; 40][..self.below(40)]),
            _ => {
                for _ in 0..=self.below(8) {
                    let at = from + self.below(bytes.len() - from);
                    bytes[at] = match self.below(3) {
                        0 => 0xff,
                        1 => bytes[at] ^ (1 << self.below(8)),
                        _ => u8::try_from(self.below(256)).unwrap(),
                    };
                }
            }
        }
    }
}

/// The log's objects, by their path in the table.
fn files_of(name: &str) -> BTreeMap<String, Vec<u8>> {
    let root = Path::new("tests/data").join(name);
    let mut folders = vec![root.join("_delta_log")];
    let mut found = BTreeMap::new();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let key = path.strip_prefix(&root).unwrap().to_str().unwrap();
                found.insert(key.to_owned(), std::fs::read(&path).unwrap());
            }
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_logs_end_in_lists_or_errors() {
    let cases = std::env::var("LAKEPORT_MUTATIONS").map_or(CASES, |n| n.parse().unwrap());
    let mut n_read = 0;
    let mut n_refused = 0;
    for name in ["classic", "multi-part", "v2-sidecars", "v2-parquet"] {
        let files = files_of(name);
        // Commits below the checkpoint are not read.
        let targets: Vec<_> = files.keys().filter(|k| !k.ends_with("4.json")).cloned().collect();
        let lake = Lake::new();
        for seed in 0..cases {
            let mut numbers = Numbers(seed);
            load(&lake, name);
            let target = &targets[numbers.below(targets.len())];
            let mut bytes = files[target].clone();
            numbers.damage(&mut bytes);
            lake.put(target, bytes);
            let read = tokio::time::timeout(Duration::from_secs(30), lake.paths(At::Latest)).await;
            match read.unwrap_or_else(|_| panic!("{name} {target} {seed} hangs")) {
                Ok(_) => n_read += 1,
                Err(error) => {
                    let class = error.class();
                    assert_eq!(
                        class,
                        ErrorClass::InvalidInput,
                        "{name} {target} {seed}: {error:?}"
                    );
                    n_refused += 1;
                }
            }
        }
        load(&lake, name);
        assert!(lake.paths(At::Latest).await.is_ok(), "{name} is whole again");
    }
    assert!(n_read > 0 && n_refused > cases, "{n_read} read, {n_refused} refused");
}

/// The rows of a manifest in place of a sidecar name sidecars again.
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_that_names_itself_is_not_followed() {
    let lake = Lake::new();
    load(&lake, "v2-parquet");
    let files = files_of("v2-parquet");
    let (_, manifest) = files.iter().find(|(key, _)| key.contains(".checkpoint.")).unwrap();
    let sidecars: Vec<_> = files.keys().filter(|k| k.contains("_sidecars/")).collect();
    for sidecar in sidecars {
        lake.put(sidecar, manifest.clone());
    }
    let before = reads(&lake.store);
    let read = tokio::time::timeout(Duration::from_secs(20), lake.paths(At::Latest)).await;
    if let Err(error) = read.expect("reading hangs") {
        assert_eq!(error.class(), ErrorClass::InvalidInput, "{error:?}");
    }
    assert!(reads(&lake.store) - before < 100, "it turned in circles");
}

fn reads(store: &Arc<MemoryTableStore>) -> u64 {
    store.reads()
}
