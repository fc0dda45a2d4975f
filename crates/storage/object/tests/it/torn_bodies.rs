//! Bodies that break, lie or stop: nothing of them is ever seen, and no byte stays.

use crate::bytes::{broken_after, in_pieces, pattern, stuck_after};
use crate::world::{Shape, World, key, put_request};
use bytes::Bytes;
use lakeport_checksum::s3::{Algorithm, Hasher, Md5};
use lakeport_object::limits::MAX_PUT_BYTES;
use lakeport_object::{BodyChecks, BodyError, Error, LateChecks, body_of};
use lakeport_shard::testing::WriteFault;
use lakeport_types::{ErrorClass, HasClass};
use std::time::Duration;

const MIB: usize = 1024 * 1024;
const SIZES: [usize; 4] = [10, 20_000, MIB, 5 * MIB + 3];

async fn assert_nothing(world: &World, what: &str) {
    assert!(matches!(world.get("o").await, Err(Error::NoSuchKey { .. })), "{what}");
    world.settle().await;
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[tokio::test(start_paused = true)]
async fn broken_bodies_leave_nothing() {
    for len in SIZES {
        let world = Shape::new(3, 2).build().await;
        for announced in [None, Some(len as u64 + 10)] {
            for error in [BodyError::ClientGone, BodyError::NotAsSigned, BodyError::BadSignature] {
                let request = put_request(&world.bucket, "o", announced);
                let body = broken_after(&pattern(1, len), error.clone());
                let got = world.engine.put(request, body).await.unwrap_err();
                assert_eq!(got, Error::Body(error), "{len}");
            }
            let request = put_request(&world.bucket, "o", announced);
            let got = world.engine.put(request, stuck_after(&pattern(1, len))).await;
            assert_eq!(got.unwrap_err(), Error::Body(BodyError::Idle), "{len}");
        }
        assert_nothing(&world, &format!("{len}")).await;
    }
}

#[tokio::test]
async fn lengths_that_lie_leave_nothing() {
    for len in SIZES {
        let world = Shape::new(3, 2).build().await;
        for announced in [len - 1, len + 1, len + MIB, 0] {
            let request = put_request(&world.bucket, "o", Some(announced as u64));
            let body = in_pieces(&pattern(1, len), 7_000);
            let got = world.engine.put(request, body).await.unwrap_err();
            assert!(matches!(got, Error::WrongLength { .. }), "{len} {announced}: {got}");
            assert_eq!(got.class(), ErrorClass::InvalidInput);
        }
        let request = put_request(&world.bucket, "o", Some(MAX_PUT_BYTES + 1));
        let got = world.engine.put(request, body_of(pattern(1, len))).await.unwrap_err();
        assert_eq!(got, Error::TooLarge { limit: MAX_PUT_BYTES });
        assert_nothing(&world, &format!("{len}")).await;
    }
}

fn digest(algorithm: Algorithm, bytes: &Bytes) -> Vec<u8> {
    Hasher::digest(algorithm, bytes)
}

const ALGORITHMS: [Algorithm; 5] =
    [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];

#[tokio::test]
async fn wrong_checksums_leave_nothing() {
    for len in SIZES {
        let world = Shape::new(3, 2).build().await;
        let bytes = pattern(1, len);
        let other = pattern(2, len);
        let mut wrong =
            vec![BodyChecks { md5: Some(Md5::digest(&other).0), ..BodyChecks::default() }];
        for algorithm in ALGORITHMS {
            wrong.push(BodyChecks {
                expected: vec![(algorithm, digest(algorithm, &other))],
                ..BodyChecks::default()
            });
            let value = digest(algorithm, &other);
            wrong.push(BodyChecks {
                late: Some(LateChecks {
                    algorithms: vec![algorithm],
                    values: Box::new(move || Ok(vec![(algorithm, value)])),
                }),
                ..BodyChecks::default()
            });
        }
        for checks in wrong {
            let mut request = put_request(&world.bucket, "o", None);
            request.checks = checks;
            let got = world.engine.put(request, body_of(bytes.clone())).await.unwrap_err();
            assert!(matches!(got, Error::DigestMismatch { .. }), "{got}");
        }
        // A trailer that was announced and did not come.
        let mut request = put_request(&world.bucket, "o", None);
        request.checks.late = Some(LateChecks {
            algorithms: vec![Algorithm::Crc32],
            values: Box::new(|| Ok(Vec::new())),
        });
        let got = world.engine.put(request, body_of(bytes.clone())).await.unwrap_err();
        assert!(matches!(got, Error::Body(BodyError::Malformed { .. })), "{got}");
        assert_nothing(&world, &format!("{len}")).await;
    }
}

#[tokio::test]
async fn right_checksums_are_stored_and_returned() {
    let world = Shape::new(3, 2).build().await;
    for len in SIZES {
        let bytes = pattern(1, len);
        for algorithm in ALGORITHMS {
            let value = digest(algorithm, &bytes);
            let mut request = put_request(&world.bucket, "o", None);
            request.checks = BodyChecks {
                md5: Some(Md5::digest(&bytes).0),
                late: Some(LateChecks {
                    algorithms: vec![algorithm],
                    values: Box::new({
                        let value = value.clone();
                        move || Ok(vec![(algorithm, value)])
                    }),
                }),
                ..BodyChecks::default()
            };
            world.engine.put(request, body_of(bytes.clone())).await.unwrap();
            let request = lakeport_object::GetRequest::new(&world.bucket, key("o"));
            let info = world.engine.head(&request).await.unwrap().info;
            assert_eq!(info.etag, Md5::digest(&bytes).to_hex());
            assert_eq!(info.checksums.len(), 1, "only what the client sent: {algorithm:?}");
            assert_eq!(info.checksums[0].algorithm, algorithm);
            assert_eq!(info.checksums[0].value, value);
            let crc64 = digest(Algorithm::Crc64Nvme, &bytes);
            assert_eq!(info.crc64nvme.map(u64::to_be_bytes).map(Vec::from), Some(crc64));
        }
        // Without any the store computes CRC64NVME itself, as S3 does.
        world.put("plain", &bytes).await.unwrap();
        let request = lakeport_object::GetRequest::new(&world.bucket, key("plain"));
        let info = world.engine.head(&request).await.unwrap().info;
        assert_eq!(info.checksums[0].algorithm, Algorithm::Crc64Nvme);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_request_leaves_nothing() {
    for len in SIZES {
        let world = Shape::new(3, 2).build().await;
        // Dropped while the body stands still, and while a drive does not flush.
        let request = put_request(&world.bucket, "o", None);
        let put = world.engine.put(request, stuck_after(&pattern(1, len)));
        assert!(tokio::time::timeout(Duration::from_secs(1), put).await.is_err());
        // One drive of data and one of parity: of a small object the other data shards are empty.
        for drive in [world.drives[0], world.drives[4]] {
            world.shards.write_fault(drive, Some(WriteFault::HangFinish));
        }
        if len > 16_384 {
            let bytes = pattern(1, len);
            let put = world.put("o", &bytes);
            assert!(tokio::time::timeout(Duration::from_secs(1), put).await.is_err());
        }
        world.shards.end_faults();
        assert!(matches!(world.get("o").await, Err(Error::NoSuchKey { .. })));
        world.settle().await;
        world.collect_garbage().await;
        world.assert_no_bytes();
    }
}
