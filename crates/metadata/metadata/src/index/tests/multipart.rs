//! Uploads from their beginning to Complete or Abort, and the rows of their parts.

use super::harness::*;
use crate::index::limits::{COMPLETED_TTL_MS, MAX_PARTS};
use bytes::Bytes;
use lakeport_checksum::s3::{Algorithm, Hasher, Md5, composite, multipart_etag};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;

pub(super) fn id(n: u8) -> Bytes {
    vec![n; 16].into()
}

pub(super) fn create(n: u8) -> CreateUpload {
    CreateUpload {
        bucket_id: BUCKET,
        range_epoch: 1,
        key: "k".into(),
        upload_id: id(n),
        object: Some(ObjectVersion {
            owner: "alice".into(),
            headers: vec![Header { name: "content-type".into(), value: "text/plain".into() }],
            ..ObjectVersion::default()
        }),
        ..CreateUpload::default()
    }
}

fn digests(body: &[u8]) -> Vec<Checksum> {
    [
        (ChecksumAlgorithm::Crc32, Algorithm::Crc32),
        (ChecksumAlgorithm::Crc64nvme, Algorithm::Crc64Nvme),
        (ChecksumAlgorithm::Sha256, Algorithm::Sha256),
    ]
    .map(|(algorithm, s3)| Checksum {
        algorithm: algorithm.into(),
        value: Hasher::digest(s3, body).into(),
        composite_parts: 0,
    })
    .into()
}

fn inline_part(number: u32, body: &'static [u8]) -> Part {
    Part {
        number,
        size: body.len() as u64,
        etag: Md5::digest(body).to_hex(),
        checksums: digests(body),
        body: Some(part::Body::Inline(Bytes::from_static(body))),
        ..Part::default()
    }
}

pub(super) fn striped_part(number: u32, etag: &str, write: &Striped) -> Part {
    Part {
        number,
        size: write.size,
        etag: etag.into(),
        body: Some(part::Body::Striped(write.clone())),
        ..Part::default()
    }
}

pub(super) fn commit(n: u8, part: Part) -> Command {
    Command::CommitPart(CommitPart {
        bucket_id: BUCKET,
        range_epoch: 1,
        key: "k".into(),
        upload_id: id(n),
        part: Some(part),
    })
}

pub(super) fn complete(n: u8, parts: &[(u32, &str)]) -> CompleteUpload {
    let named = |(number, etag): &(u32, &str)| NamedPart {
        number: *number,
        etag: (*etag).into(),
        checksums: Vec::new(),
    };
    CompleteUpload {
        bucket_id: BUCKET,
        range_epoch: 1,
        key: "k".into(),
        upload_id: id(n),
        parts: parts.iter().map(named).collect(),
        nonce: vec![n; 8].into(),
        ..CompleteUpload::default()
    }
}

fn abort(n: u8) -> Command {
    Command::AbortUpload(AbortUpload { bucket_id: BUCKET, key: "k".into(), upload_id: id(n) })
}

fn parts_of_range(g: &Group, n: u8, start: u64, end: u64, max_parts: u32) -> PartPage {
    match g.query(Query::PartsOfRange(PartsOfRange {
        bucket_id: BUCKET,
        upload_id: id(n),
        start,
        end,
        max_parts,
        part_number: 0,
    })) {
        Answer::Parts(page) => page,
        answer => panic!("{answer:?}"),
    }
}

fn part_of_number(g: &Group, n: u8, part_number: u32) -> Vec<Part> {
    match g.query(Query::PartsOfRange(PartsOfRange {
        bucket_id: BUCKET,
        upload_id: id(n),
        part_number,
        ..PartsOfRange::default()
    })) {
        Answer::Parts(page) => page.parts,
        answer => panic!("{answer:?}"),
    }
}

fn list_parts(g: &Group, n: u8, after: u32, max_parts: u32) -> PartPage {
    match g.query(Query::ListParts(ListParts {
        bucket_id: BUCKET,
        key: "k".into(),
        upload_id: id(n),
        after,
        max_parts,
        with_bodies: false,
    })) {
        Answer::Parts(page) => page,
        answer => panic!("{answer:?}"),
    }
}

/// Begins an upload of striped parts with these numbers; part n has the ETag `en`.
fn begin(g: &mut Group, n: u8, numbers: &[u32]) -> Vec<Striped> {
    g.ok(Command::CreateUpload(create(n)));
    numbers
        .iter()
        .map(|number| {
            let write = g.write();
            g.ok(commit(n, striped_part(*number, &format!("e{number}"), &write)));
            write
        })
        .collect()
}

fn expect_states(g: &Group, writes: &[Striped], states: &[WriteState]) {
    let found: Vec<WriteState> = writes.iter().map(|w| g.state(w)).collect();
    assert_eq!(found, states);
}

use WriteState::{Garbage as Dead, Referenced as Held};

#[test]
fn complete_adopts_the_named_parts_and_queues_the_others() {
    let mut g = Group::new();
    let writes = begin(&mut g, 1, &[1, 2, 5, 9]);
    let replaced = g.write();
    g.ok(commit(1, striped_part(5, "e5b", &replaced)));
    expect_states(&g, &writes, &[Held, Held, Dead, Held]);
    assert_eq!(g.keys(BUCKET), Vec::<String>::new());

    let told =
        g.committed(Command::CompleteUpload(complete(1, &[(1, "e1"), (5, "e5b"), (9, "e9")])));
    assert!(told.etag.ends_with("-3"));
    assert_eq!(told.size, 30);
    expect_states(&g, &writes, &[Held, Dead, Dead, Held]);
    assert_eq!(g.state(&replaced), Held);
    match g.lookup(BUCKET, "k", "") {
        Answer::Object(object) => {
            assert_eq!(object.headers.len(), 1);
            let kind = object.body.unwrap().kind.unwrap();
            let multipart = Multipart { home: None, upload_id: id(1), n_parts: 3 };
            assert_eq!(kind, body::Kind::Multipart(multipart));
        }
        answer => panic!("{answer:?}"),
    }
    g.refused(abort(1), Reason::NoSuchUpload);
    g.delete("k", "");
    expect_states(&g, &writes, &[Dead; 4]);
    assert_eq!(g.state(&replaced), Dead);
    assert_eq!(g.status().n_garbage, 5);
}

/// SDKs retry a Complete whose answer was lost (aws SDKs, ClickHouse PR 113994: NoSuchUpload on a
/// consumed upload id).
#[test]
fn complete_is_idempotent_by_upload_id() {
    let mut g = Group::new();
    begin(&mut g, 1, &[1, 2]);
    let command =
        CompleteUpload { precondition: create_only(), ..complete(1, &[(1, "e1"), (2, "e2")]) };
    let told = g.committed(Command::CompleteUpload(command.clone()));
    let retold = g.committed(Command::CompleteUpload(command.clone()));
    assert_eq!(retold, Committed { replayed: true, ..told });
    let other = complete(1, &[(1, "e1")]);
    g.refused(Command::CompleteUpload(other), Reason::NoSuchUpload);
    let elsewhere = CompleteUpload { key: "other".into(), ..command.clone() };
    g.refused(Command::CompleteUpload(elsewhere), Reason::NoSuchUpload);
    g.refused(Command::CreateUpload(create(1)), Reason::InvalidCommand);
    // Even after the object is gone the answer stays what it was, for a while.
    g.delete("k", "");
    assert!(g.committed(Command::CompleteUpload(command.clone())).replayed);
    g.now_ms += COMPLETED_TTL_MS;
    g.refused(Command::CompleteUpload(command), Reason::NoSuchUpload);
}

#[test]
fn complete_refuses_and_leaves_the_upload() {
    let mut g = Group::new();
    let writes = begin(&mut g, 1, &[1, 2, 3]);
    g.put("k", "there");
    let all = [(1, "e1"), (2, "e2"), (3, "e3")];
    let mut check = |parts: &[(u32, &str)], change: &dyn Fn(&mut CompleteUpload), reason| {
        let mut command = complete(1, parts);
        change(&mut command);
        g.refused(Command::CompleteUpload(command), reason);
        expect_states(&g, &writes, &[Held; 3]);
    };
    check(&[], &|_| {}, Reason::InvalidPart);
    check(&[(1, "e2")], &|_| {}, Reason::InvalidPart);
    check(&[(4, "e4")], &|_| {}, Reason::InvalidPart);
    check(&[(2, "e2"), (1, "e1")], &|_| {}, Reason::InvalidPartOrder);
    check(&[(1, "e1"), (1, "e1")], &|_| {}, Reason::InvalidPartOrder);
    check(&all, &|c| c.min_part_bytes = 11, Reason::EntityTooSmall);
    check(&all, &|c| (c.expected_size, c.has_expected_size) = (31, true), Reason::SizeMismatch);
    check(&all, &|c| c.precondition = create_only(), Reason::PreconditionFailed);
    check(&all, &|c| c.precondition = if_match("x"), Reason::PreconditionFailed);
    check(&all, &|c| c.upload_id = id(2), Reason::NoSuchUpload);
    check(&all, &|c| c.key = "other".into(), Reason::NoSuchUpload);
    check(&all, &|c| c.upload_id = id(1).slice(1..), Reason::InvalidCommand);
    check(&all, &|c| c.range_epoch = 0, Reason::StaleRange);
    check(
        &all,
        &|c| {
            c.parts[0].checksums = digests(b"x");
        },
        Reason::InvalidPart,
    );
    let too_many = NamedPart { number: 1, ..NamedPart::default() };
    check(&[], &|c| c.parts = vec![too_many.clone(); MAX_PARTS + 1], Reason::TooManyParts);
    // The last part may be small.
    let last = CompleteUpload { min_part_bytes: 11, ..complete(1, &[(2, "e2")]) };
    assert_eq!(g.committed(Command::CompleteUpload(last)).size, 10);
}

const BODIES: [&[u8]; 3] = [b"first part, ", b"second, ", b"and the last one"];

fn uploaded(algorithm: ChecksumAlgorithm, full: bool) -> (Group, CompleteUpload) {
    let mut g = Group::new();
    let upload = CreateUpload {
        checksum_algorithm: algorithm.into(),
        checksum_full_object: full,
        ..create(1)
    };
    g.ok(Command::CreateUpload(upload));
    for (number, body) in (1..).zip(BODIES) {
        g.ok(commit(1, inline_part(number, body)));
    }
    let etags = BODIES.map(|body| Md5::digest(body).to_hex());
    let named: Vec<(u32, &str)> = (1..).zip(etags.iter().map(String::as_str)).collect();
    let mut command = complete(1, &named);
    for (part, body) in command.parts.iter_mut().zip(BODIES) {
        part.checksums = digests(body);
    }
    (g, command)
}

#[test]
fn etags_and_checksums_of_the_whole() {
    let whole = BODIES.concat();
    let check = |algorithm, full, expected: Vec<u8>, composite_parts| {
        let checksum = |algorithm: ChecksumAlgorithm, value: Vec<u8>, n| Checksum {
            algorithm: algorithm.into(),
            value: value.into(),
            composite_parts: n,
        };
        let effective = if algorithm == ChecksumAlgorithm::Unspecified {
            ChecksumAlgorithm::Crc64nvme
        } else {
            algorithm
        };
        let right = checksum(effective, expected.clone(), composite_parts);
        let (mut g, command) = uploaded(algorithm, full);
        let mut wrong = command.clone();
        let mut value = expected;
        value[0] ^= 1;
        wrong.expected_checksum = Some(checksum(effective, value, composite_parts));
        g.refused(Command::CompleteUpload(wrong), Reason::ChecksumMismatch);
        let told = g.committed(Command::CompleteUpload(CompleteUpload {
            expected_checksum: Some(right.clone()),
            expected_size: whole.len() as u64,
            has_expected_size: true,
            ..command
        }));
        assert_eq!(told.checksums, [right]);
        assert_eq!(told.etag, multipart_etag(&BODIES.map(Md5::digest)));
        match g.lookup(BUCKET, "k", "") {
            Answer::Object(object) => {
                let crc = Hasher::digest(Algorithm::Crc64Nvme, &whole);
                assert!(object.has_crc64nvme);
                assert_eq!(object.crc64nvme.to_be_bytes().as_slice(), crc);
            }
            answer => panic!("{answer:?}"),
        }
    };
    let full = |algorithm| Hasher::digest(algorithm, &whole);
    let of_parts = |algorithm: Algorithm| {
        composite(algorithm, &BODIES.map(|body| Hasher::digest(algorithm, body)))
    };
    use ChecksumAlgorithm::{Crc32, Crc64nvme, Sha256, Unspecified};
    check(Unspecified, false, full(Algorithm::Crc64Nvme), 0);
    check(Crc64nvme, true, full(Algorithm::Crc64Nvme), 0);
    check(Crc32, true, full(Algorithm::Crc32), 0);
    check(Crc32, false, of_parts(Algorithm::Crc32), 3);
    check(Sha256, false, of_parts(Algorithm::Sha256), 3);
}

#[test]
fn a_part_without_the_uploads_checksum_is_invalid() {
    let (mut g, command) = uploaded(ChecksumAlgorithm::Sha1, false);
    g.refused(Command::CompleteUpload(command), Reason::InvalidPart);
    let impossible = CreateUpload {
        checksum_algorithm: ChecksumAlgorithm::Sha1.into(),
        checksum_full_object: true,
        ..create(2)
    };
    g.refused(Command::CreateUpload(impossible), Reason::InvalidCommand);
}

#[test]
fn parts_are_found_by_range_and_by_number() {
    let (mut g, command) = uploaded(ChecksumAlgorithm::Unspecified, false);
    g.ok(commit(1, inline_part(7, b"")));
    let mut command = command;
    command.parts.push(NamedPart {
        number: 7,
        etag: Md5::digest(b"").to_hex(),
        checksums: Vec::new(),
    });
    g.ok(Command::CompleteUpload(command));
    let whole = BODIES.concat();
    let len = whole.len() as u64;
    let numbers = |page: &PartPage| page.parts.iter().map(|p| p.number).collect::<Vec<_>>();
    for start in 0..=len {
        for end in start..=len + 2 {
            let page = parts_of_range(&g, 1, start, end, 0);
            let mut bytes = Vec::new();
            for part in &page.parts {
                assert!(part.start < end && part.start + part.size > start);
                match part.body.as_ref().unwrap() {
                    part::Body::Inline(body) => bytes.extend_from_slice(body),
                    body => panic!("{body:?}"),
                }
            }
            if let Some(first) = page.parts.first() {
                let cut = usize::try_from(start - first.start).unwrap();
                let want = usize::try_from(end.min(len) - start).unwrap();
                let at = usize::try_from(start).unwrap();
                assert_eq!(bytes[cut..cut + want], whole[at..at + want]);
            } else {
                assert!(start >= end.min(len));
            }
        }
    }
    let page = parts_of_range(&g, 1, 0, u64::MAX, 2);
    assert_eq!((numbers(&page), page.truncated), (vec![1, 2], true));
    let last = page.parts.last().unwrap();
    let page = parts_of_range(&g, 1, last.start + last.size, u64::MAX, 2);
    assert_eq!((numbers(&page), page.truncated), (vec![3], false));
    for number in 1..=8 {
        let found = part_of_number(&g, 1, number);
        let numbers: Vec<u32> = found.iter().map(|p| p.number).collect();
        let expected = if [1, 2, 3, 7].contains(&number) { vec![number] } else { vec![] };
        assert_eq!(numbers, expected);
    }
    assert!(part_of_number(&g, 1, 70_000).is_empty());
}

#[test]
fn many_parts_are_found_by_number() {
    let mut g = Group::new();
    let numbers: Vec<u32> = (0..40).map(|n| n * n + 1).collect();
    begin(&mut g, 1, &numbers);
    let etags: Vec<String> = numbers.iter().map(|n| format!("e{n}")).collect();
    let named: Vec<(u32, &str)> =
        numbers.iter().copied().zip(etags.iter().map(String::as_str)).collect();
    g.ok(Command::CompleteUpload(complete(1, &named)));
    for number in 1..1_600 {
        let found = part_of_number(&g, 1, number);
        assert_eq!(found.len(), usize::from(numbers.contains(&number)));
        assert!(found.iter().all(|p| p.number == number));
    }
}

#[test]
fn abort_queues_all_parts() {
    let mut g = Group::new();
    let writes = begin(&mut g, 1, &[1, 2, 3]);
    g.ok(abort(1));
    expect_states(&g, &writes, &[Dead; 3]);
    g.refused(abort(1), Reason::NoSuchUpload);
    let late = g.write();
    g.refused(commit(1, striped_part(1, "e", &late)), Reason::NoSuchUpload);
    assert_eq!(g.state(&late), WriteState::InFlight);
}

#[test]
fn the_same_part_twice_is_one_part() {
    let mut g = Group::new();
    g.ok(Command::CreateUpload(create(1)));
    g.ok(Command::CreateUpload(create(1)));
    let write = g.write();
    let part = commit(1, striped_part(1, "e1", &write));
    assert!(!g.committed(part.clone()).replayed);
    assert!(g.committed(part).replayed);
    let elsewhere = commit(1, striped_part(2, "e1", &write));
    g.refused(elsewhere, Reason::InvalidCommand);
    for number in [0, 10_001, u32::MAX] {
        let other = g.write();
        let part = commit(1, striped_part(number, "e", &other));
        g.refused(part, Reason::InvalidCommand);
    }
}

#[test]
fn parts_are_listed_in_pages() {
    let mut g = Group::new();
    begin(&mut g, 1, &[1, 3, 4, 10_000]);
    let numbers = |page: &PartPage| page.parts.iter().map(|p| p.number).collect::<Vec<_>>();
    let page = list_parts(&g, 1, 0, 2);
    assert_eq!((numbers(&page), page.truncated, page.next_after), (vec![1, 3], true, 3));
    assert!(page.parts.iter().all(|p| p.body.is_none()));
    let page = list_parts(&g, 1, 3, 2);
    assert_eq!((numbers(&page), page.truncated, page.next_after), (vec![4, 10_000], false, 0));
    assert!(list_parts(&g, 1, 10_000, 2).parts.is_empty());
    assert!(list_parts(&g, 1, u32::MAX, 2).parts.is_empty());
    assert!(list_parts(&g, 1, 0, 0).parts.is_empty());
    let missing = g.query(Query::GetUpload(GetUpload {
        bucket_id: BUCKET,
        key: "k".into(),
        upload_id: id(2),
    }));
    assert!(matches!(missing, Answer::Missing(m) if m.reason() == Reason::NoSuchUpload));
}

/// A copy of a multipart object holds the whole set of parts, however many there are.
#[test]
fn copies_of_multipart_objects_share_their_parts() {
    let mut g = Group::new();
    let writes = begin(&mut g, 1, &[1, 2]);
    let source = g.committed(Command::CompleteUpload(complete(1, &[(1, "e1"), (2, "e2")])));
    let copy = CopyVersion {
        source_bucket_id: BUCKET,
        source_key: "k".into(),
        source_commit_order: source.commit_order,
        bucket_id: BUCKET,
        range_epoch: 1,
        key: "copy".into(),
        object: Some(ObjectVersion::default()),
        ..CopyVersion::default()
    };
    g.ok(Command::CopyVersion(copy));
    g.delete("k", "");
    expect_states(&g, &writes, &[Held; 2]);
    assert_eq!(parts_of_range(&g, 1, 0, 20, 0).parts.len(), 2);
    g.delete("copy", "");
    expect_states(&g, &writes, &[Dead; 2]);
}

#[test]
fn a_part_may_be_a_copy() {
    let mut g = Group::new();
    let (source, write) = g.put("source", "e");
    g.ok(Command::CreateUpload(create(1)));
    let copy = |commit_order, key: &str, body| {
        Command::CopyPart(CopyPart {
            bucket_id: BUCKET,
            range_epoch: 1,
            key: "k".into(),
            upload_id: id(1),
            part: Some(Part { number: 1, body, ..Part::default() }),
            source_bucket_id: BUCKET,
            source_key: key.into(),
            source_commit_order: commit_order,
        })
    };
    g.refused(copy(77, "source", None), Reason::SourceGone);
    g.refused(copy(1, "source", Some(part::Body::Inline(Bytes::new()))), Reason::InvalidCommand);
    let told = g.committed(copy(source.commit_order, "source", None));
    assert_eq!((told.etag.as_str(), told.size), ("e", 10));
    // Again, onto the same part: one holder comes, one goes.
    g.ok(copy(source.commit_order, "source", None));
    g.delete("source", "");
    assert_eq!(g.state(&write), Held);
    let whole = g.committed(Command::CompleteUpload(complete(1, &[(1, "e")])));
    assert_eq!(g.state(&write), Held);
    g.ok(Command::CreateUpload(CreateUpload { upload_id: id(2), ..create(2) }));
    let mut of_multipart = copy(whole.commit_order, "k", None);
    if let Command::CopyPart(c) = &mut of_multipart {
        c.upload_id = id(2);
    }
    g.refused(of_multipart, Reason::InvalidCommand);
    g.delete("k", "");
    assert_eq!(g.state(&write), Dead);
}
