//! What version 1 wrote is read for ever. The files are described in `docs/internals/formats`; a format that
//! changes gets a new version and a new file beside these.

use crate::extent::{
    ExtentRecord, Kind, Location, MacKey, decode_header, decode_tombstones, decode_trailer,
    encode_header, encode_tombstones, encode_trailer, payload_hash, payload_of,
};
use crate::keyring::Keyring;
use crate::keys;
use crate::map::{MapIdentity, SegmentRow, SegmentStatus, ShardRow};
use crate::segment::{
    SegmentHeader, decode_segment_header, encode_segment_header, payload_is_whole, read_directory,
    write_directory,
};
use crate::settings::{Identity, Sizes};
use crate::shard::{ShardPlacement, Trailer};
use crate::superblock::{SUPERBLOCK_BYTES, Superblock};
use lakeport_checksum::block_hashes;
use lakeport_env::sim::SimDrive;
use lakeport_env::{ALIGN, AlignedBuf};
use lakeport_types::{ClusterId, DriveId, IndexGroupId, PlacementGroupId, ShardId, WriteId};
use std::fmt::Write;
use std::path::PathBuf;
use uuid::Uuid;

fn check(name: &str, written_now: &[u8]) {
    let path = PathBuf::from("tests/data/v1").join(name);
    let golden = std::fs::read(&path).unwrap();
    assert!(golden == written_now, "{name} differs from what version 1 wrote");
}

fn drive() -> DriveId {
    DriveId(Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff))
}

fn key() -> MacKey {
    MacKey::new(std::array::from_fn(|i| u8::try_from(i).unwrap()))
}

fn shard() -> ShardId {
    ShardId {
        write: WriteId {
            group: IndexGroupId(0x0102_0304),
            epoch: 0x1112_1314_1516_1718,
            incarnation: 0x2122_2324_2526_2728,
            counter: 0x3132_3334_3536_3738,
        },
        index: 3,
    }
}

fn place() -> ShardPlacement {
    ShardPlacement {
        placement_group: PlacementGroupId(0x4142_4344),
        group_epoch: 0x5152_5354_5556_5758,
    }
}

fn superblock() -> Superblock {
    Superblock {
        unchecked: false,
        identity: Identity {
            cluster: ClusterId(Uuid::from_u128(0xffee_ddcc_bbaa_9988_7766_5544_3322_1100)),
            drive: drive(),
        },
        mac_key: key(),
        generation: 5,
        boot: 3,
        sizes: Sizes { segment_bytes: 256 << 20, reserve_bytes: 1 << 30 },
        epochs: [(PlacementGroupId(1), 2), (PlacementGroupId(300), 1 << 40)].into(),
    }
}

#[test]
fn superblocks() {
    let bytes = superblock().encode();
    check("superblock.bin", &bytes);
    assert_eq!(bytes.len(), SUPERBLOCK_BYTES);
    assert_eq!(Superblock::decode(&bytes), Ok(superblock()));
}

const SEGMENT_LEN: u64 = 64 * 1024;
const INCARNATION: u64 = 0x0300_0000_0007;

fn header() -> SegmentHeader {
    SegmentHeader { number: 9, incarnation: INCARNATION, len: SEGMENT_LEN }
}

fn trailer() -> Trailer {
    Trailer {
        shard_len: 5000,
        roots: vec![[0xa1; 32], [0xa2; 32], [0xa3; 32], [0xa4; 32]],
        all_blocks: vec![vec![[0xb1; 32]], vec![[0xb2; 32]], vec![], vec![[0xb4; 32]]],
    }
}

/// A shard with its trailer in the header, a trailer as a payload of its own, and tombstones.
fn extents() -> Vec<(ExtentRecord, Vec<u8>, Vec<u8>)> {
    let data: Vec<u8> = (0..5000_u32).map(|i| u8::try_from(i % 251).unwrap()).collect();
    let trailer_bytes = encode_trailer(&trailer());
    let gone = [shard(), ShardId { index: 4, ..shard() }];
    let tombstones = encode_tombstones(&gone);
    let base = ExtentRecord {
        kind: Kind::Data,
        packed: false,
        shard: shard(),
        instance: 0x0300_0000_0001,
        place: place(),
        sequence: 0,
        relocation: 0,
        at: 0,
        len: 5000,
        inline_len: u32::try_from(trailer_bytes.len()).unwrap(),
        trailer_len: u32::try_from(trailer_bytes.len()).unwrap(),
        shard_len: 5000,
        location: Location { segment: 9, incarnation: INCARNATION, offset: 4096 },
        hashes: block_hashes(&shard().write, shard().index, 0, &data),
    };
    let trailer_alone = ExtentRecord {
        kind: Kind::Trailer,
        sequence: 1,
        relocation: 0x0300_0000_0009,
        len: u32::try_from(trailer_bytes.len()).unwrap(),
        inline_len: 0,
        hashes: vec![payload_hash(&trailer_bytes)],
        ..base.clone()
    };
    let deletes = ExtentRecord {
        kind: Kind::Tombstones,
        shard: ExtentRecord::NO_SHARD,
        instance: 0x0300_0000_000a,
        place: ShardPlacement { placement_group: PlacementGroupId(0), group_epoch: 0 },
        at: 2,
        len: 0,
        inline_len: u32::try_from(tombstones.len()).unwrap(),
        trailer_len: 0,
        shard_len: 0,
        hashes: Vec::new(),
        ..base.clone()
    };
    let mut all = vec![
        (base, trailer_bytes.clone(), data),
        (trailer_alone, Vec::new(), trailer_bytes),
        (deletes, tombstones, Vec::new()),
    ];
    let mut offset = 4096;
    for (record, _, _) in &mut all {
        record.location.offset = offset;
        offset = record.end();
    }
    all
}

#[tokio::test]
async fn segments() {
    let sim = SimDrive::new(1 << 20);
    let device = crate::device::tests::device_over(sim.clone());
    let handle = device.create("a", SEGMENT_LEN).await.unwrap();
    let file = handle.id;
    let keyring = Keyring { drive: drive(), mac_key: key() };
    let page = encode_segment_header(&header(), &key(), drive());
    device.write(file, 0, page).await.unwrap();
    let mut records = Vec::new();
    for (record, inline, payload) in extents() {
        let mut whole = vec![0; usize::try_from(record.footprint()).unwrap()];
        encode_header(&mut whole, &key(), drive(), &record, &inline, &payload);
        whole[ALIGN..ALIGN + payload.len()].copy_from_slice(&payload);
        let buf = AlignedBuf::from_slice(&whole);
        device.write(file, record.location.offset, buf).await.unwrap();
        records.push(record);
    }
    let end = records[2].end();
    let segment = crate::segment::Segment::empty(header(), handle);
    write_directory(&device, &keyring, &segment, &records, end).await.unwrap();
    let len = usize::try_from(SEGMENT_LEN).unwrap();
    let bytes = sim.peek("a", 0, len);
    check("segment.bin", &bytes);

    let found = decode_segment_header(&bytes[..ALIGN], &key(), drive());
    assert_eq!(found, Some(header()));
    let (footer, directory) =
        read_directory(&device, &keyring, header(), file).await.unwrap().unwrap();
    assert_eq!((footer.used, directory), (end, records));
    for (record, inline, payload) in extents() {
        let at = usize::try_from(record.location.offset).unwrap();
        let page = &bytes[at..at + ALIGN];
        let found = decode_header(page, &key(), drive(), record.location);
        assert_eq!(found, Some((record.clone(), &inline[..])));
        let stored = &bytes[at + ALIGN..at + ALIGN + payload.len()];
        assert!(payload_is_whole(&record, stored));
        match record.kind {
            Kind::Data => assert_eq!(decode_trailer(&inline), Some(trailer())),
            Kind::Trailer => assert_eq!(decode_trailer(stored), Some(trailer())),
            Kind::Tombstones => {
                let gone = vec![shard(), ShardId { index: 4, ..shard() }];
                assert_eq!(decode_tombstones(&inline, 2), Some(gone));
            }
        }
    }
}

/// The first extent of `extents`, packed: format 2.
#[test]
fn packed_extents() {
    let (mut record, inline, payload) = extents().remove(0);
    record.packed = true;
    let mut whole = vec![0; record.footprint_len()];
    encode_header(&mut whole, &key(), drive(), &record, &inline, &payload);
    whole[ALIGN..].copy_from_slice(&payload[..ALIGN]);
    let golden = std::fs::read("tests/data/v2/packed-extent.bin").unwrap();
    assert!(golden == whole, "differs from what version 2 wrote");
    let found = decode_header(&golden[..ALIGN], &key(), drive(), record.location);
    assert_eq!(found, Some((record.clone(), &inline[..])));
    assert!(payload_of(&record, &golden)[..] == payload[..]);
}

/// Rows of the extent map, one in a line: family, key, value.
#[test]
fn map_rows() {
    let mut text = String::new();
    let mut row = |family: lakeport_kv::Family, key: &[u8], value: &[u8]| {
        let hex = |bytes: &[u8]| bytes.iter().fold(String::new(), |s, b| format!("{s}{b:02x}"));
        writeln!(text, "{} {} {}", family.0, hex(key), hex(value)).unwrap();
    };
    let live =
        crate::map::LiveShard { instance: 0x0300_0000_0001, place: place(), shard_len: 5000 };
    let shard_rows = [
        ShardRow { live: Some(live), tombstone: None, stale: [].into() },
        ShardRow {
            live: None,
            tombstone: Some(0x0300_0000_000a),
            stale: [(9, INCARNATION), (10, 7)].into(),
        },
    ];
    for shard_row in &shard_rows {
        row(keys::SHARDS, &keys::shard(shard()), &shard_row.encode());
        assert_eq!(ShardRow::decode(&shard_row.encode()).as_ref(), Some(shard_row));
    }
    for (record, _, _) in extents() {
        let value = record.to_bytes();
        assert_eq!(ExtentRecord::decode(&mut &value[..]).as_ref(), Some(&record));
        match record.kind {
            Kind::Tombstones => {
                let key = keys::staged_tombstone(shard(), record.instance);
                row(keys::STAGED, &key, &[]);
            }
            kind => {
                row(keys::EXTENTS, &keys::extent(shard(), kind, record.at), &value);
                row(keys::STAGED, &keys::staged(&record), &value);
            }
        }
    }
    let key = keys::group(live.place.placement_group, shard());
    row(keys::GROUPS, &key, &crate::map::encode_stat(&live.stat()));
    let segment_row = SegmentRow {
        incarnation: INCARNATION,
        status: SegmentStatus::Sealed,
        mark: 1,
        used: 2,
        live: 3,
        punched: 4,
        gaps: 5,
        trimmed: 6,
    };
    row(keys::SEGMENTS, &keys::segment(9), &segment_row.encode());
    let identity = MapIdentity { drive: drive(), complete: true };
    row(keys::META, keys::IDENTITY_KEY, &identity.encode());
    check("extent-map.txt", text.as_bytes());
}
