//! The contents that keys have held, and the table of overwritten keys.

use super::harness::{BUCKET, Group};
use super::retained::{KEYS, release};
use lakeport_env::{Randomness, SeededRandom};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;

impl Group {
    /// Writes the content with this checksum.
    fn put_content(&mut self, key: &str, crc64nvme: u64, retain: bool) -> u64 {
        let write = self.write();
        let mut put = self.put_command(key, "etag", &write);
        put.precondition =
            Some(Precondition { records_contents: true, retain, ..Precondition::default() });
        let object = put.object.as_mut().unwrap();
        (object.crc64nvme, object.has_crc64nvme) = (crc64nvme, true);
        self.committed(Command::CommitVersion(put)).commit_order
    }

    fn contents(&self, key: &str) -> Vec<Content> {
        match self.lookup(BUCKET, key, "") {
            Answer::Object(object) => object.contents,
            _ => Vec::new(),
        }
    }

    fn history(&self, key: &str) -> Vec<(u64, Option<u64>)> {
        self.contents(key).iter().map(|one| (one.since_order, one.crc64nvme)).collect()
    }

    fn overwritten(&self) -> Vec<(String, Vec<Content>)> {
        let ask = ListRetained { bucket_id: BUCKET, ..ListRetained::default() };
        let Answer::RetainedPage(page) = self.query(Query::ListOverwritten(ask)) else { panic!() };
        page.versions.into_iter().map(|one| (one.key, one.object.unwrap().contents)).collect()
    }
}

#[test]
fn only_other_bytes_add_an_entry_and_the_oldest_are_merged() {
    let mut group = Group::new();
    let first = group.put_content("k", 1, false);
    assert_eq!(group.history("k"), []);
    group.put_content("k", 1, false);
    assert_eq!((group.history("k"), group.overwritten()), (vec![(first, Some(1))], vec![]));

    let [b, c, d] = [2, 3, 1].map(|crc| (group.put_content("k", crc, false), Some(crc)));
    assert_eq!(group.history("k"), [(first, Some(1)), b, c, d]);
    let e = (group.put_content("k", 5, false), Some(5));
    assert_eq!(group.history("k"), [(first, None), c, d, e]);
    assert_eq!(group.overwritten(), [("k".to_owned(), group.contents("k"))]);
}

impl Group {
    fn put_keeping(&mut self, key: &str, crc64nvme: u64) -> u64 {
        let write = self.write();
        let mut put = self.put_command(key, "etag", &write);
        put.precondition = Some(Precondition {
            records_contents: true,
            keeps_checksum: true,
            ..Precondition::default()
        });
        let object = put.object.as_mut().unwrap();
        object.crc64nvme = crc64nvme;
        object.has_crc64nvme = true;
        self.committed(Command::CommitVersion(put)).commit_order
    }

    fn delete_keeping(&mut self, key: &str) {
        let precondition = Some(Precondition { keeps_checksum: true, ..Precondition::default() });
        let delete = DeleteObject { precondition, ..self.delete_command(key, "") };
        self.ok(Command::DeleteObject(delete));
    }

    fn checksums(&self) -> Vec<String> {
        let ask = ListRetained { bucket_id: BUCKET, ..ListRetained::default() };
        let Answer::RetainedPage(page) = self.query(Query::ListChecksums(ask)) else { panic!() };
        page.versions.into_iter().map(|one| one.key).collect()
    }
}

#[test]
fn a_kept_checksum_lasts_until_its_key_is_written_or_it_is_released() {
    let mut group = Group::new();
    let first = (group.put_keeping("k", 1), Some(1));
    group.delete_keeping("k");
    assert_eq!(group.checksums(), ["k"]);
    group.put_keeping("k", 1);
    assert_eq!((group.history("k"), group.checksums()), (vec![first], vec![]));

    group.delete_keeping("k");
    let second = (group.put_keeping("k", 2), Some(2));
    assert_eq!(group.history("k"), [first, second]);
    assert_eq!(group.overwritten().len(), 1);

    group.delete_keeping("k");
    let Command::ReleaseRetained(named) = release("k", second.0) else { panic!() };
    group.ok(Command::ReleaseRetained(ReleaseRetained { is_checksum: true, ..named }));
    assert!(group.checksums().is_empty());
    group.put_keeping("k", 3);
    assert_eq!(group.history("k"), []);
}

#[test]
fn a_deleted_object_counts_while_it_is_retained_or_noncurrent() {
    let mut group = Group::new();
    group.put_content("k", 1, false);
    group.delete("k", "");
    let second = (group.put_content("k", 2, true), Some(2));
    assert_eq!(group.history("k"), []);

    group.delete_retaining("k", "");
    let third = (group.put_content("k", 3, true), Some(3));
    assert_eq!(group.history("k"), [second, third]);

    group.set_versioning(BUCKET, Versioning::Enabled);
    group.delete("k", "");
    group.delete("k", "");
    let fourth = (group.put_content("k", 4, false), Some(4));
    assert_eq!(group.history("k"), [second, third, fourth]);
}

#[test]
fn a_command_below_the_level_stores_no_contents() {
    let mut group = Group::new();
    group.put_content("k", 1, false);
    let write = group.write();
    let mut put = group.put_command("k", "other", &write);
    put.object.as_mut().unwrap().contents = vec![Content::default(); 2];
    group.ok(Command::CommitVersion(put));
    assert_eq!((group.contents("k"), group.overwritten()), (vec![], vec![]));
}

#[test]
fn the_table_has_exactly_the_current_and_retained_versions_that_changed() {
    let mut n_listed = 0;
    for seed in 0..20 {
        let random = SeededRandom::new(seed);
        let below = |n: usize| usize::try_from(random.next_u64() % n as u64).unwrap();
        let mut group = Group::new();
        for _ in 0..80 {
            let key = KEYS[below(2)];
            let retain = below(2) == 0;
            let all = group.versions(BUCKET, 1_000);
            let retained = group.retained();
            match below(12) {
                0 if seed % 2 == 0 => group
                    .set_versioning(BUCKET, [Versioning::Enabled, Versioning::Suspended][below(2)]),
                1 => drop(group.delete(key, "")),
                2 => group.delete_retaining(key, ""),
                3..5 if !all.is_empty() => {
                    let one = &all[below(all.len())];
                    group.delete_retaining(&one.key, &one.version_id);
                }
                5..7 if !retained.is_empty() => {
                    let (key, version) = &retained[below(retained.len())];
                    group.ok(release(key, version.commit_order));
                }
                _ => _ = group.put_content(key, below(3) as u64, retain),
            }
            let current = KEYS.map(|key| (key.to_owned(), group.contents(key)));
            let retained = group.retained().into_iter().map(|(key, one)| (key, one.contents));
            let mut expected: Vec<_> = current.into_iter().chain(retained).collect();
            expected.retain(|(_, contents)| contents.len() > 1);
            expected.sort_by(|a, b| a.0.cmp(&b.0));
            assert_eq!(group.overwritten(), expected, "seed {seed}");
            n_listed += expected.len();
        }
        group.check_replay(7);
    }
    assert!(n_listed > 1_000, "{n_listed}");
}

#[test]
fn a_replica_takes_the_contents_of_its_primary_also_in_a_repair() {
    let mut group = Group::new();
    let role = GroupRole { revision: 1, session: 1, is_read_only: true, ..GroupRole::default() };
    group.ok(Command::Role(role));
    for n_contents in [2, 0, 3] {
        let write = group.write();
        let mut put = group.put_command("k", "etag", &write);
        put.origin = Some(Origin { session: 1, replaces_version: true, ..Origin::default() });
        put.precondition.get_or_insert_default().records_contents = true;
        let object = put.object.as_mut().unwrap();
        let contents = vec![Content::default(); n_contents];
        (object.commit_order, object.is_null_version) = (5, true);
        object.contents.clone_from(&contents);
        group.ok(Command::CommitVersion(put));
        assert_eq!(group.contents("k"), contents);
        assert_eq!(group.overwritten().len(), usize::from(n_contents > 1));
    }
}
