//! Clients with old maps against a plain model, while several drivers move ranges. A driver may be suspended before and
//! after each of its calls, for any time or for ever.

use super::world::{BUCKET, GROUPS, NAME, SIZE, World, accepted, commit_part, now};
use crate::control::ControlView;
use crate::ranges::{self, MovePhase, Origin, RangeError, RangeMap};
use crate::{ClockGuard, Freshness, MetadataClient, MetadataError};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use lakeport_proto::control;
use lakeport_proto::index::*;
use lakeport_types::IndexGroupId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;

const KEYS: [&str; 8] = ["a", "b/1", "b/2", "b/c/1", "b/c/2", "b0", "d/1", "d/2"];
const BOUNDS: [&str; 7] = ["", "b/", "b/2", "b/c/2", "b0", "c", "d/2"];
const SEEDS: u64 = 40;
const STEPS: usize = 500;

/// Returns to the scheduler around every call.
struct Stepping(Arc<crate::MemoryMetadata>);

async fn stepped<T>(call: impl Future<Output = T>) -> T {
    pause().await;
    let result = call.await;
    pause().await;
    result
}

async fn pause() {
    let mut has_paused = false;
    std::future::poll_fn(move |_| {
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[async_trait]
impl MetadataClient for Stepping {
    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: command::Kind,
    ) -> Result<outcome::Kind, MetadataError> {
        stepped(self.0.propose_index(group, command)).await
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: query::Kind,
    ) -> Result<answer::Kind, MetadataError> {
        stepped(self.0.query_index(group, query)).await
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        stepped(self.0.propose_control(command)).await
    }

    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError> {
        stepped(self.0.control(freshness)).await
    }

    fn clock(&self) -> &ClockGuard {
        self.0.clock()
    }
}

#[derive(Clone)]
struct Version {
    id: String,
    /// Empty for a delete marker.
    etag: String,
    writes: Vec<Bytes>,
}

struct Run {
    world: World,
    random: u64,
    is_versioned: bool,
    /// As the clients last read it.
    map: RangeMap,
    /// Oldest first.
    objects: BTreeMap<&'static str, Vec<Version>>,
    uploads: BTreeMap<(&'static str, Bytes), BTreeMap<u32, Bytes>>,
    /// Commits that were acknowledged, for retries.
    done: Vec<CommitVersion>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let world = World::new();
        let is_versioned = seed.is_multiple_of(2);
        if is_versioned {
            world.set(set_bucket_settings::Change::Versioning(Versioning::Enabled.into()));
        }
        world.set(set_bucket_settings::Change::QuotaBytes(u64::MAX));
        Self {
            map: world.map(),
            world,
            random: seed,
            is_versioned,
            objects: BTreeMap::new(),
            uploads: BTreeMap::new(),
            done: Vec::new(),
        }
    }

    fn below(&mut self, n: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % n
    }

    fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())].clone()
    }

    fn live(&self, key: &str) -> Option<&Version> {
        self.objects.get(key)?.last().filter(|version| !version.etag.is_empty())
    }

    fn add(&mut self, key: &'static str, outcome: outcome::Kind, writes: Vec<Bytes>) {
        let outcome::Kind::Committed(committed) = outcome else { panic!("{outcome:?}") };
        assert!(!committed.replayed);
        let versions = self.objects.entry(key).or_default();
        if !self.is_versioned {
            versions.clear();
        }
        versions.push(Version { id: committed.version_id, etag: committed.etag, writes });
    }

    /// One operation of a client. It is done, or refused because of the map.
    fn operate(&mut self) {
        let key = self.pick(&KEYS);
        let group = self.map.group_of(key);
        let result = match self.below(12) {
            0..3 => self.put(group, key),
            3 => self.delete(group, key),
            4 | 5 => self.copy(group, key),
            6 => self.retry(),
            7 => self.list(),
            8 => self.read(group, key).map(drop),
            _ => self.upload(group, key),
        };
        if let Err(reason) = result {
            assert_eq!(reason, Reason::StaleRange);
            self.map = self.world.map();
        }
    }

    fn read(&self, group: IndexGroupId, key: &str) -> Result<Option<ObjectVersion>, Reason> {
        let found = match self.world.lookup(group, key) {
            Err(Reason::NoSuchKey) => None,
            found => Some(found?),
        };
        assert_eq!(found.as_ref().map(|o| &o.etag), self.live(key).map(|v| &v.etag), "{key}");
        Ok(found)
    }

    fn put(&mut self, group: IndexGroupId, key: &'static str) -> Result<(), Reason> {
        let mut commit = self.world.commit(group, key);
        let if_none_match_any = self.below(3) == 0;
        commit.precondition = Some(Precondition { if_none_match_any, ..Precondition::default() });
        let Some(body::Kind::Striped(write)) = commit.object.clone().unwrap().body.unwrap().kind
        else {
            unreachable!()
        };
        let command = command::Kind::CommitVersion(commit.clone());
        let mut result = self.world.propose(group, command.clone());
        if result == Err(Reason::StaleRange) {
            let group = self.world.map().group_of(key);
            result = accepted(
                now(ranges::commit_shared(&*self.world.metadata, group, command, Origin::NewWrite))
                    .unwrap(),
            );
        }
        let must_lose = if_none_match_any && self.live(key).is_some();
        if must_lose && result == Err(Reason::PreconditionFailed) {
            return Ok(());
        }
        self.add(key, result?, vec![write.write_id]);
        assert!(!must_lose, "two winners of {key}");
        self.done.push(commit);
        Ok(())
    }

    /// A client repeats a request that was acknowledged, with bytes written again.
    fn retry(&mut self) -> Result<(), Reason> {
        if self.done.is_empty() {
            return Ok(());
        }
        let at = self.below(self.done.len());
        let first = self.done[at].clone();
        let group = self.map.group_of(&first.key);
        let again = CommitVersion { retry: first.retry, ..self.world.commit(group, &first.key) };
        let outcome = self.world.propose(group, command::Kind::CommitVersion(again))?;
        assert!(matches!(outcome, outcome::Kind::Committed(Committed { replayed: true, .. })));
        Ok(())
    }

    fn delete(&mut self, group: IndexGroupId, key: &'static str) -> Result<(), Reason> {
        let n_versions = self.objects.get(key).map_or(0, Vec::len);
        if self.is_versioned && n_versions > 0 && self.below(3) > 0 {
            let at = self.below(n_versions);
            self.world.delete(group, key, &self.objects[key][at].id)?;
            self.objects.entry(key).or_default().remove(at);
            return Ok(());
        }
        let outcome::Kind::Deleted(deleted) = self.world.delete(group, key, "")? else {
            unreachable!()
        };
        let versions = self.objects.entry(key).or_default();
        if self.is_versioned {
            versions.push(Version {
                id: deleted.version_id,
                etag: String::new(),
                writes: Vec::new(),
            })
        } else {
            versions.clear()
        }
        Ok(())
    }

    fn copy(&mut self, group: IndexGroupId, key: &'static str) -> Result<(), Reason> {
        let source_key = self.pick(&KEYS);
        let source_group = self.map.group_of(source_key);
        let Some(source) = self.read(source_group, source_key)? else {
            return Ok(());
        };
        let mut commit = self.world.commit(group, key);
        let object = commit.object.as_mut().unwrap();
        let outcome = if source_group == group {
            object.body = None;
            let copy = CopyVersion {
                source_bucket_id: BUCKET,
                source_key: source_key.into(),
                source_commit_order: source.commit_order,
                bucket_id: BUCKET,
                range_epoch: 1,
                key: key.into(),
                object: commit.object,
                ..CopyVersion::default()
            };
            self.world.propose(group, command::Kind::CopyVersion(copy))?
        } else {
            (object.body, object.size) = (source.body, source.size);
            let command = command::Kind::CommitVersion(commit);
            let origin = Origin::Copy(source_group);
            accepted(
                now(ranges::commit_shared(&*self.world.metadata, group, command, origin)).unwrap(),
            )?
        };
        let writes = self.live(source_key).unwrap().writes.clone();
        self.add(key, outcome, writes);
        Ok(())
    }

    fn upload(&mut self, group: IndexGroupId, key: &'static str) -> Result<(), Reason> {
        if self.uploads.len() < 3 {
            let id = self.world.create_upload(group, key)?;
            self.uploads.insert((key, id), BTreeMap::new());
            return Ok(());
        }
        let open: Vec<_> = self.uploads.keys().cloned().collect();
        let upload = self.pick(&open);
        let (key, id) = upload.clone();
        let group = self.map.group_of(key);
        let parts = self.uploads[&upload].clone();
        match self.below(8) {
            0 => {
                let abort = AbortUpload { bucket_id: BUCKET, key: key.into(), upload_id: id };
                self.world.propose(group, command::Kind::AbortUpload(abort))?;
            }
            1 | 2 if !parts.is_empty() => {
                let (numbers, writes): (Vec<u32>, Vec<Bytes>) = parts.into_iter().take(2).unzip();
                let outcome = self.world.complete(group, key, &id, &numbers)?;
                self.add(key, outcome, writes);
            }
            _ => {
                let number = self.pick(&[1, 2, 3]);
                let write = self.world.write(group);
                self.world.propose(group, commit_part(key, &id, number, write.clone()))?;
                self.uploads.entry(upload).or_default().insert(number, write.write_id);
                return Ok(());
            }
        }
        self.uploads.remove(&upload);
        Ok(())
    }

    /// Pages through objects, versions or uploads.
    fn list(&mut self) -> Result<(), Reason> {
        let kind = self.below(3);
        let prefix = self.pick(&["", "", "b", "b/"]);
        let delimiter = self.pick(&["", "/"]);
        let max = self.pick(&[1, 2, 3, 1_000]);
        let versions =
            self.objects.iter().flat_map(|(key, versions)| versions.iter().map(move |_| *key));
        let keys: Vec<&str> = match kind {
            0 => KEYS.into_iter().filter(|key| self.live(key).is_some()).collect(),
            1 => versions.collect(),
            _ => self.uploads.keys().map(|(key, _)| *key).collect(),
        };
        let mut expected: Vec<&str> = Vec::new();
        for key in keys.into_iter().filter(|key| key.starts_with(prefix)) {
            match key[prefix.len()..].find('/').filter(|_| delimiter == "/") {
                Some(at) if expected.last() == Some(&&key[..=prefix.len() + at]) => {}
                Some(at) => expected.push(&key[..=prefix.len() + at]),
                None => expected.push(key),
            }
        }
        let mut query = Some(first_page(kind, prefix, delimiter, max));
        let mut pages = Vec::new();
        while let Some(asked) = query {
            let answer =
                now(ranges::list(&*self.world.metadata, &self.map, asked.clone())).unwrap();
            let (mut items, next) = next_page(asked, answer)?;
            items.sort();
            pages.push(items);
            query = next;
        }
        let mut full: Vec<_> =
            expected.chunks(usize::try_from(max).unwrap()).map(<[_]>::to_vec).collect();
        full.resize(full.len().max(1), Vec::new());
        assert_eq!(pages, full, "{kind} {prefix:?} {delimiter:?} {:?}", self.map);
        Ok(())
    }

    /// The writes that objects and uploads need.
    fn needed(&self) -> BTreeSet<Bytes> {
        let of_objects = self.objects.values().flatten().flat_map(|version| &version.writes);
        of_objects.chain(self.uploads.values().flat_map(BTreeMap::values)).cloned().collect()
    }

    /// Begins a move, or now and then aborts one.
    fn decide(&mut self) {
        let map = self.world.map();
        // So that ranges come and go in groups whose usage is counted, and in others.
        if self.below(4) == 0 {
            now(ranges::usage(&*self.world.metadata, &map)).unwrap();
        }
        if let Some(moving) = map.moving {
            if self.below(20) == 0 {
                let aborted = now(ranges::abort_move(&*self.world.metadata, NAME, moving.id));
                assert_eq!(aborted.is_ok(), moving.phase != MovePhase::Switched);
            }
            return;
        }
        let start = self.pick(&BOUNDS);
        let target = self.pick(&GROUPS);
        let range = map.range_of(start);
        let end = self.pick(&BOUNDS);
        let is_inside = end > start && (range.end.is_empty() || end < range.end.as_str());
        if range.group != target {
            self.world.begin(start, if is_inside { end } else { &range.end }, target);
        }
    }

    fn check_at_rest(&mut self) {
        self.world.finish();
        self.world.settle();
        self.map = self.world.map();
        assert_eq!(self.world.referenced().into_keys().collect::<BTreeSet<_>>(), self.needed());
        let versions =
            || self.objects.values().flatten().filter(|version| !version.etag.is_empty());
        assert_eq!(self.world.n_objects(), versions().count() as u64);
        let usage = now(ranges::usage(&*self.world.metadata, &self.map)).unwrap().unwrap();
        assert_eq!(
            usage.bytes,
            versions().map(|version| version.writes.len() as u64 * SIZE).sum::<u64>()
        );
        for key in KEYS {
            let answering = GROUPS.into_iter().filter(|group| self.map.hosts().contains(group));
            let answering: Vec<_> = answering
                .filter(|group| self.world.lookup(*group, key) != Err(Reason::StaleRange))
                .collect();
            assert_eq!(answering, [self.map.group_of(key)]);
            self.read(answering[0], key).unwrap();
        }
    }

    /// With every count right, deleting all versions leaves only what the uploads hold.
    fn check_counts(&mut self) {
        for (key, versions) in std::mem::take(&mut self.objects) {
            for version in versions {
                self.world.delete(self.map.group_of(key), key, &version.id).unwrap();
            }
        }
        self.check_at_rest();
        assert!(self.world.referenced().values().all(|n_holders| *n_holders == 1));
    }
}

fn first_page(kind: usize, prefix: &str, delimiter: &str, max: u32) -> query::Kind {
    let bucket_id = BUCKET;
    let prefix = prefix.to_owned();
    let delimiter = delimiter.to_owned();
    match kind {
        0 => query::Kind::ListObjects(ListObjects {
            bucket_id,
            prefix,
            delimiter,
            max_keys: max,
            ..ListObjects::default()
        }),
        1 => query::Kind::ListVersions(ListVersions {
            bucket_id,
            prefix,
            delimiter,
            max_keys: max,
            ..ListVersions::default()
        }),
        _ => query::Kind::ListUploads(ListUploads {
            bucket_id,
            prefix,
            delimiter,
            max_uploads: max,
            ..ListUploads::default()
        }),
    }
}

/// The keys and common prefixes of a page, and the query for the next one.
fn next_page(
    mut query: query::Kind,
    answer: answer::Kind,
) -> Result<(Vec<String>, Option<query::Kind>), Reason> {
    let (mut items, common, truncated): (Vec<String>, _, _) = match (&mut query, answer) {
        (query::Kind::ListObjects(q), answer::Kind::Objects(page)) => {
            q.after = page.next_after;
            (
                page.objects.into_iter().map(|o| o.key).collect(),
                page.common_prefixes,
                page.truncated,
            )
        }
        (query::Kind::ListVersions(q), answer::Kind::Versions(page)) => {
            (q.key_marker, q.version_id_marker) =
                (page.next_key_marker, page.next_version_id_marker);
            (
                page.versions.into_iter().map(|o| o.key).collect(),
                page.common_prefixes,
                page.truncated,
            )
        }
        (query::Kind::ListUploads(q), answer::Kind::Uploads(page)) => {
            (q.key_marker, q.upload_id_marker) = (page.next_key_marker, page.next_upload_id_marker);
            (
                page.uploads.into_iter().map(|u| u.key).collect(),
                page.common_prefixes,
                page.truncated,
            )
        }
        (_, answer::Kind::Missing(missing)) => return Err(missing.reason()),
        (_, other) => panic!("{other:?}"),
    };
    assert!(items.is_sorted() && common.is_sorted());
    items.extend(common);
    Ok((items, truncated.then_some(query)))
}

type Driver<'a> = LocalBoxFuture<'a, Result<(), RangeError>>;

/// The first three drive the move, and the last delivers releases.
fn driver(client: &Stepping, slot: usize, group: IndexGroupId) -> Driver<'_> {
    match slot {
        3 => ranges::deliver_releases(client, group).map(|result| result.map(drop)).boxed_local(),
        _ => ranges::advance(client, NAME).map(|result| result.map(drop)).boxed_local(),
    }
}

/// Returns how often the map's ranges changed.
fn run(seed: u64) -> usize {
    println!("seed {seed}");
    let mut run = Run::new(seed);
    let client = Stepping(Arc::clone(&run.world.metadata));
    let mut drivers: Vec<_> = (0..4).map(|slot| driver(&client, slot, GROUPS[0])).collect();
    let mut layouts = Vec::new();
    for step in 0..STEPS {
        run.operate();
        // The second and third driver are slow, so they act on what is long out of date.
        for slot in [0, 0, 0, run.pick(&[0, 0, 1, 1, 2, 3, 3])] {
            let result = (&mut drivers[slot]).now_or_never();
            if result.is_some() || run.below(100) == 0 {
                result.transpose().unwrap();
                drivers[slot] = driver(&client, slot, run.pick(&GROUPS));
            }
        }
        if step % 4 == 0 {
            run.decide();
            let referenced = run.world.referenced();
            assert!(
                run.needed().iter().all(|write| referenced.contains_key(write)),
                "bytes were lost"
            );
            layouts.push(run.world.map().ranges().collect::<Vec<_>>());
        }
    }
    drop(drivers);
    run.check_at_rest();
    run.check_counts();
    layouts.dedup();
    layouts.len() - 1
}

#[test]
fn clients_notice_nothing_of_interrupted_and_duplicated_moves() {
    let n_switches: usize = (0..SEEDS).map(run).sum();
    assert!(n_switches as u64 >= 2 * SEEDS, "only {n_switches} moves");
}
