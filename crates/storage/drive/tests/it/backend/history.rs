//! Random histories with kills, and with the map lost: what the drive answers is what a map in
//! memory says. The simulated drive has far longer ones, with power cuts and errors.

use super::subject::Subject;
use crate::rig::{assert_gone, assert_here, contents, id, place, put, put_bytes};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, Purpose};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;

const SHARDS: u64 = 20;

pub(super) fn random_histories(subject: impl Fn() -> Subject) {
    for seed in 0..3 {
        run(&subject(), &mut StdRng::seed_from_u64(seed));
    }
}

fn run(subject: &Subject, rng: &mut StdRng) {
    let mut here: BTreeMap<u64, usize> = BTreeMap::new();
    for _ in 0..4 {
        subject.boot(async |drive| {
            check(drive, &here).await;
            for _ in 0..40 {
                step(drive, rng, &mut here).await;
            }
            if rng.random_bool(0.3) {
                drive.close().await.unwrap();
            }
        });
        if rng.random_bool(0.5) {
            subject.lose_map();
        }
    }
    subject.lose_map();
    subject.boot(async |drive| check(drive, &here).await);
}

async fn step(drive: &Arc<Drive>, rng: &mut StdRng, here: &mut BTreeMap<u64, usize>) {
    let n = rng.random_range(0..SHARDS);
    match rng.random_range(0..20) {
        0..10 => {
            // The same bytes in every attempt, as the engine has it.
            let lengths = [0, 100, 5000, BLOCK - 1, BLOCK, 3 * BLOCK + 17];
            let wanted = lengths[rng.random_range(0..lengths.len())];
            let len = *here.entry(n).or_insert(wanted);
            if rng.random_bool(0.2) {
                let bytes = contents(id(n), len);
                put_bytes(drive, id(n), &bytes, Purpose::Heal).await.unwrap();
            } else {
                put(drive, id(n), len).await.unwrap()
            }
        }
        10..15 => {
            let some: Vec<u64> = (n..n + rng.random_range(1..4)).collect();
            let shards: Vec<_> = some.iter().map(|n| id(*n)).collect();
            drive.delete(&shards).await.unwrap();
            here.retain(|n, _| !some.contains(n));
        }
        15 => drive.checkpoint().await.unwrap(),
        16..18 => drop(drive.maintenance_once().await.unwrap()),
        _ => match here.get(&n) {
            Some(len) => assert_here(drive, id(n), *len).await,
            None => assert_gone(drive, id(n)).await,
        },
    }
}

async fn check(drive: &Arc<Drive>, here: &BTreeMap<u64, usize>) {
    for n in 0..SHARDS + 4 {
        match here.get(&n) {
            Some(len) => assert_here(drive, id(n), *len).await,
            None => assert_gone(drive, id(n)).await,
        }
    }
    let listed = drive.shards_of(place().placement_group, None, usize::MAX).await;
    assert_eq!(listed.unwrap().len(), here.len());
}
