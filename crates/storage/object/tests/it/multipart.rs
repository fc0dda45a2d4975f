use crate::bytes::{broken_after, in_pieces, pattern};
use crate::world::{Shape, World, key, make_bucket};
use bytes::{Bytes, BytesMut};
use lakeport_checksum::s3::{Algorithm, Hasher, Md5, multipart_etag};
use lakeport_object::{
    AttributesRequest, BodyChecks, BodyError, BucketHandle, CompleteUpload, CopyPart, CopySource,
    CreateUpload, Error, GetRequest, ListParts, ListUploads, NamedPart, ObjectMeta, PartDone,
    PartsProblem, Precondition, PutPart, RangeSpec, ReadConditions, Settings, UploadId, Versioning,
    body_of,
};
use proptest::prelude::*;

const MIB: usize = 1024 * 1024;

pub fn small_parts() -> Settings {
    Settings { min_part_bytes: 0, ..Settings::default() }
}

pub async fn begin(world: &World, name: &str, checksum: Option<(Algorithm, bool)>) -> UploadId {
    let request = CreateUpload {
        bucket: &world.bucket,
        key: key(name),
        meta: ObjectMeta {
            owner: "alice".to_owned(),
            user_metadata: vec![("kind".to_owned(), "test".to_owned())],
            ..ObjectMeta::default()
        },
        checksum,
    };
    world.engine.create_upload(request).await.unwrap()
}

fn part<'a>(bucket: &'a BucketHandle, name: &str, upload: UploadId, number: u32) -> PutPart<'a> {
    PutPart {
        bucket,
        key: key(name),
        upload,
        number,
        size: None,
        checks: BodyChecks::default(),
        customer_key: None,
    }
}

pub async fn upload_part(
    world: &World,
    name: &str,
    upload: UploadId,
    number: u32,
    bytes: &Bytes,
) -> PartDone {
    let request = part(&world.bucket, name, upload, number);
    world.engine.put_part(request, in_pieces(bytes, 300_000)).await.unwrap()
}

pub fn named(number: u32, done: &PartDone) -> NamedPart {
    NamedPart { number, etag: done.etag.clone(), checksums: Vec::new() }
}

pub fn complete<'a>(
    bucket: &'a BucketHandle,
    name: &str,
    upload: UploadId,
    parts: Vec<NamedPart>,
) -> CompleteUpload<'a> {
    CompleteUpload {
        bucket,
        key: key(name),
        upload,
        parts,
        precondition: Precondition::default(),
        expected_checksum: None,
        expected_size: None,
    }
}

/// An object of parts of these sizes; returns its bytes.
pub async fn assemble(world: &World, name: &str, sizes: &[usize]) -> Bytes {
    let upload = begin(world, name, None).await;
    let mut whole = BytesMut::new();
    let mut parts = Vec::new();
    for (size, number) in sizes.iter().zip((1u32..).step_by(3)) {
        let bytes = pattern(number.into(), *size);
        parts.push(named(number, &upload_part(world, name, upload, number, &bytes).await));
        whole.extend_from_slice(&bytes);
    }
    let request = complete(&world.bucket, name, upload, parts);
    let committed = world.engine.complete_upload(request).await.unwrap();
    assert_eq!(committed.size, whole.len() as u64);
    whole.freeze()
}

#[tokio::test]
async fn parts_become_one_object() {
    let world = Shape::new(3, 2).settings(small_parts()).build().await;
    let sizes = [5 * MIB, 10, 100_000, 6 * MIB + 1, 0, 3];
    let whole = assemble(&world, "o", &sizes).await;
    assert!(world.get("o").await.unwrap() == whole);
    let head = world.engine.head(&GetRequest::new(&world.bucket, key("o"))).await.unwrap();
    let digests: Vec<_> = sizes
        .iter()
        .zip((1u64..).step_by(3))
        .map(|(size, n)| Md5::digest(&pattern(n, *size)))
        .collect();
    assert_eq!(head.info.etag, multipart_etag(&digests));
    assert_eq!(head.info.n_parts, Some(6));
    assert_eq!(head.info.user_metadata, [("kind".to_owned(), "test".to_owned())]);
    let crc = Hasher::digest(Algorithm::Crc64Nvme, &whole);
    assert_eq!(head.info.crc64nvme.map(|c| c.to_be_bytes().to_vec()), Some(crc));
    // Single parts can be read, and their places are known.
    let mut at = 0;
    for (size, number) in sizes.iter().zip((1u32..).step_by(3)) {
        let mut request = GetRequest::new(&world.bucket, key("o"));
        request.part_number = Some(number);
        let answer = world.engine.get(&request).await.unwrap();
        assert_eq!((answer.range.start, answer.range.len()), (at, *size as u64), "{number}");
        assert_eq!(answer.part.unwrap().n_parts, 6);
        assert!(answer.body.collect(u64::MAX).await.unwrap() == pattern(number.into(), *size));
        at += *size as u64;
    }
    let mut request = GetRequest::new(&world.bucket, key("o"));
    request.part_number = Some(2);
    assert_eq!(world.engine.head(&request).await.unwrap_err(), Error::NoSuchPart { number: 2 });
    let attributes = AttributesRequest {
        bucket: &world.bucket,
        key: key("o"),
        version_id: None,
        parts_after: 1,
        max_parts: 2,
    };
    let attributes = world.engine.attributes(&attributes).await.unwrap();
    let listed: Vec<_> = attributes.parts.iter().map(|p| (p.number, p.size)).collect();
    assert_eq!(listed, [(4, 10), (7, 100_000)]);
    assert_eq!(attributes.next_after, Some(7));

    world.delete("o").await.unwrap();
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[test]
fn ranges_over_part_borders_are_those_of_the_model() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (world, whole) = runtime.block_on(async {
        let world = Shape::new(2, 1).settings(small_parts()).build().await;
        let sizes = [70_000, 1, 16_384, 16_385, 2 * MIB + 7, 65_536, 5, 300_000];
        let whole = assemble(&world, "o", &sizes).await;
        (world, whole)
    });
    let size = whole.len() as u64;
    let check = |from: u64, to: u64| {
        let got = runtime.block_on(world.get_range("o", RangeSpec::FromTo(from, to - 1)));
        assert!(got.unwrap() == whole.slice(from as usize..to as usize), "{from} {to}");
    };
    for border in [70_000, 70_001, 86_385, 102_770] {
        check(border - 1, border + 1);
        check(border, border + 1);
        check(0, border);
    }
    proptest!(ProptestConfig::with_cases(100), |(a in 0..size, n in 1..size)| {
        check(a, (a + n).min(size));
    });
}

#[tokio::test]
async fn a_range_of_a_large_object_reads_its_part_alone() {
    let world = Shape::new(2, 1).settings(small_parts()).build().await;
    let whole = assemble(&world, "o", &[3 * MIB, 3 * MIB, 3 * MIB]).await;
    world.shards.reset_counters();
    let got = world.get_range("o", RangeSpec::Suffix(1_000)).await.unwrap();
    assert!(got == whole.slice(9 * MIB - 1_000..));
    let reads: u64 = world.drives.iter().map(|d| world.shards.counters(*d).reads).sum();
    assert_eq!(reads, 1);
}

#[tokio::test]
async fn a_part_uploaded_again_replaces_the_first() {
    let world = Shape::new(2, 1).settings(small_parts()).build().await;
    let upload = begin(&world, "o", None).await;
    upload_part(&world, "o", upload, 1, &pattern(1, MIB)).await;
    let second = upload_part(&world, "o", upload, 1, &pattern(2, MIB)).await;
    upload_part(&world, "o", upload, 9, &pattern(3, MIB)).await;
    let list = ListParts { bucket: &world.bucket, key: key("o"), upload, after: 0, max_parts: 1 };
    let page = world.engine.list_parts(&list).await.unwrap();
    assert_eq!((page.parts.len(), page.parts[0].number), (1, 1));
    assert_eq!((&page.parts[0].etag, page.next_after), (&second.etag, Some(1)));
    let parts = vec![named(1, &second)];
    world
        .engine
        .complete_upload(complete(&world.bucket, "o", upload, parts.clone()))
        .await
        .unwrap();
    assert!(world.get("o").await.unwrap() == pattern(2, MIB));
    // Complete again is the same outcome, not another version.
    let again =
        world.engine.complete_upload(complete(&world.bucket, "o", upload, parts)).await.unwrap();
    assert!(again.replayed);
    // The replaced part and the one that was not named are garbage.
    world.collect_garbage().await;
    assert!(world.get("o").await.unwrap() == pattern(2, MIB));
    let writes: std::collections::BTreeSet<_> =
        world.shards.all_shards().into_iter().map(|(_, s)| s.write).collect();
    assert_eq!(writes.len(), 1);
    world.delete("o").await.unwrap();
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn an_aborted_upload_leaves_nothing() {
    let world = Shape::new(2, 1).build().await;
    let upload = begin(&world, "o", None).await;
    upload_part(&world, "o", upload, 1, &pattern(1, MIB)).await;
    let broken = broken_after(&pattern(1, MIB), BodyError::ClientGone);
    let request = part(&world.bucket, "o", upload, 2);
    assert!(world.engine.put_part(request, broken).await.is_err());
    world.engine.abort_upload(&world.bucket, &key("o"), upload).await.unwrap();
    let again = world.engine.abort_upload(&world.bucket, &key("o"), upload).await;
    assert_eq!(again.unwrap_err(), Error::NoSuchUpload);
    let request = part(&world.bucket, "o", upload, 1);
    let late = world.engine.put_part(request, body_of(pattern(1, MIB))).await;
    assert_eq!(late.unwrap_err(), Error::NoSuchUpload);
    world.settle().await;
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn lists_of_parts_that_make_no_object() {
    let world = Shape::new(2, 1).build().await;
    let upload = begin(&world, "o", None).await;
    let small = upload_part(&world, "o", upload, 1, &pattern(1, MIB)).await;
    let other = upload_part(&world, "o", upload, 2, &pattern(2, MIB)).await;
    let try_with = |parts: Vec<NamedPart>| {
        let request = complete(&world.bucket, "o", upload, parts);
        world.engine.complete_upload(request)
    };
    let problem = |p| Error::Parts(p);
    let small_first = try_with(vec![named(1, &small), named(2, &other)]).await;
    assert_eq!(small_first.unwrap_err(), problem(PartsProblem::TooSmall));
    let disorder = try_with(vec![named(2, &other), named(1, &small)]).await;
    assert_eq!(disorder.unwrap_err(), problem(PartsProblem::Order));
    let wrong = try_with(vec![named(1, &other)]).await;
    assert_eq!(wrong.unwrap_err(), problem(PartsProblem::Invalid));
    let missing = try_with(vec![named(3, &small)]).await;
    assert_eq!(missing.unwrap_err(), problem(PartsProblem::Invalid));
    let mut request = complete(&world.bucket, "o", upload, vec![named(1, &small)]);
    request.expected_size = Some(5);
    let size = world.engine.complete_upload(request).await;
    assert_eq!(size.unwrap_err(), problem(PartsProblem::WrongSize));
    for number in [0, 10_001] {
        let request = part(&world.bucket, "o", upload, number);
        let refused = world.engine.put_part(request, body_of(pattern(1, 10))).await;
        assert_eq!(refused.unwrap_err(), problem(PartsProblem::TooMany));
    }
    // The upload is as it was.
    try_with(vec![named(1, &small)]).await.unwrap();
}

#[tokio::test]
async fn checksums_of_parts_and_whole() {
    let world = Shape::new(2, 1).settings(small_parts()).build().await;
    for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Sha1, Algorithm::Sha256] {
        let upload = begin(&world, "o", Some((algorithm, false))).await;
        let mut parts = Vec::new();
        for number in 1..=2 {
            // The client does not send it with the part; it is computed all the same.
            let bytes = pattern(number, 100_000);
            let done = upload_part(&world, "o", upload, number as u32, &bytes).await;
            assert!(done.checksums.iter().any(|c| c.algorithm == algorithm));
            parts.push(named(number as u32, &done));
        }
        let mut wrong = part(&world.bucket, "o", upload, 3);
        let other = if algorithm == Algorithm::Sha1 { Algorithm::Crc32 } else { Algorithm::Sha1 };
        wrong.checks.expected = vec![(other, Hasher::digest(other, b"x"))];
        let refused = world.engine.put_part(wrong, body_of("x")).await;
        assert!(matches!(refused, Err(Error::InvalidRequest { .. })));
        let request = complete(&world.bucket, "o", upload, parts);
        let committed = world.engine.complete_upload(request).await.unwrap();
        let checksum = committed.checksums.iter().find(|c| c.algorithm == algorithm).unwrap();
        assert_eq!(checksum.composite_parts, 2);
    }
}

#[tokio::test]
async fn parts_are_copied_by_reference_or_by_bytes() {
    let world = Shape::new(2, 1).settings(small_parts()).build().await;
    let mut other = make_bucket(&world.engine, "other1", Versioning::Unversioned).await;
    if other.group == world.bucket.group {
        other = make_bucket(&world.engine, "other2", Versioning::Unversioned).await;
    }
    let far = pattern(1, 3 * MIB);
    let near = pattern(2, 2 * MIB);
    world.put_in(&other, "far", &far).await.unwrap();
    world.put("near", &near).await.unwrap();
    let upload = begin(&world, "o", None).await;
    let copy = |bucket, name: &str, number, range| {
        let request = CopyPart {
            source: CopySource {
                bucket,
                key: key(name),
                version_id: None,
                conditions: ReadConditions::default(),
            },
            range,
            bucket: &world.bucket,
            key: key("o"),
            upload,
            number,
            customer_key: None,
        };
        let engine = world.engine.clone();
        async move { engine.copy_part(&request).await.unwrap() }
    };
    let a = copy(&other, "far", 1, None).await;
    world.shards.reset_counters();
    let b = copy(&world.bucket, "near", 2, None).await;
    for drive in &world.drives {
        assert_eq!(world.shards.counters(*drive), Default::default(), "by reference");
    }
    let c = copy(&world.bucket, "near", 3, Some(RangeSpec::FromTo(1_000_000, 1_000_099))).await;
    let parts = vec![named(1, &a), named(2, &b), named(3, &c)];
    world.engine.complete_upload(complete(&world.bucket, "o", upload, parts)).await.unwrap();
    let whole = [&far[..], &near[..], &near[1_000_000..1_000_100]].concat();
    world.delete("near").await.unwrap();
    world.delete_version(&other, "far", None).await.unwrap();
    world.collect_garbage().await;
    assert!(world.get("o").await.unwrap() == whole);
    world.delete("o").await.unwrap();
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn a_reader_of_a_replaced_object_reads_it_to_its_end() {
    let world = Shape::new(2, 1).settings(small_parts()).build().await;
    let whole = assemble(&world, "o", &[3 * MIB; 4]).await;
    let request = GetRequest::new(&world.bucket, key("o"));
    let answer = world.engine.get(&request).await.unwrap();
    world.put("o", &pattern(9, 100)).await.unwrap();
    assert!(answer.body.collect(u64::MAX).await.unwrap() == whole);
    assert!(world.get("o").await.unwrap() == pattern(9, 100));
}

#[tokio::test]
async fn uploads_are_listed_by_key() {
    let world = Shape::new(2, 1).build().await;
    let mut uploads = Vec::new();
    for name in ["a/1", "a/2", "b", "c"] {
        uploads.push(begin(&world, name, Some((Algorithm::Crc64Nvme, true))).await);
    }
    let mut request = ListUploads {
        bucket: &world.bucket,
        prefix: String::new(),
        delimiter: "/".to_owned(),
        key_marker: String::new(),
        upload_marker: None,
        max_uploads: 2,
    };
    let page = world.engine.list_uploads(&request).await.unwrap();
    assert_eq!(page.common_prefixes, ["a/"]);
    assert_eq!((page.uploads.len(), page.uploads[0].key.as_str()), (1, "b"));
    assert_eq!(page.uploads[0].upload, uploads[2]);
    assert_eq!(page.uploads[0].checksum, Some((Algorithm::Crc64Nvme, true)));
    let (key_marker, upload_marker) = page.next.unwrap();
    (request.key_marker, request.upload_marker) = (key_marker, upload_marker);
    let page = world.engine.list_uploads(&request).await.unwrap();
    assert_eq!((page.uploads[0].key.as_str(), page.next), ("c", None));
}

#[tokio::test]
async fn uploads_expire_by_a_rule_or_by_the_setting_and_not_by_default() {
    use lakeport_metadata::MetadataClient;
    use lakeport_object::{BucketSettings, UploadExpiry};
    use lakeport_proto::control::{SetSetting, command};
    use std::time::Duration;
    const DAY: Duration = Duration::from_hours(24);
    let world = Shape::new(2, 1).build().await;
    let left = async |is_mine: bool, rules: fn(&BucketSettings) -> Vec<UploadExpiry>| {
        let is_mine = move |_| is_mine;
        world.engine.expire_uploads(&is_mine, &rules, &|_, _| {}).await.unwrap();
        let request = ListUploads {
            bucket: &world.bucket,
            prefix: String::new(),
            delimiter: String::new(),
            key_marker: String::new(),
            upload_marker: None,
            max_uploads: 10,
        };
        let uploads = world.engine.list_uploads(&request).await.unwrap().uploads;
        uploads.into_iter().map(|upload| upload.key).collect::<Vec<_>>()
    };
    let none = |_: &BucketSettings| Vec::new();
    let tmp = |_: &BucketSettings| {
        let prefix = "tmp/".to_owned();
        vec![UploadExpiry { prefix, age: DAY }]
    };
    begin(&world, "old", None).await;
    begin(&world, "tmp/old", None).await;
    world.clock.advance(400 * DAY);
    begin(&world, "tmp/young", None).await;
    world.clock.advance(DAY / 2);
    assert_eq!(left(true, none).await.len(), 3);
    assert_eq!(left(false, tmp).await.len(), 3);
    assert_eq!(left(true, tmp).await, ["old", "tmp/young"]);
    let set = command::Kind::SetSetting(SetSetting {
        key: "multipart.expiry".to_owned(),
        value: "7d".to_owned(),
        source: "admin".to_owned(),
        changed_by: "root".to_owned(),
        ..SetSetting::default()
    });
    world.metadata.propose_control(set).await.unwrap();
    assert_eq!(left(true, none).await, ["tmp/young"]);
}
