//! Trailers and records on drives stay verifiable only while this file holds. It was made by a script
//! of its own from `docs/internals/formats/checksums.md` and another binding of BLAKE3. Never change it: a new
//! format gets a new folder.

use lakeport_checksum::{Hash, block_hashes, roots_hash, shard_root, verify_blocks};
use lakeport_types::{ShardId, WriteId};

fn content(shard: u8, len: usize) -> Vec<u8> {
    let byte = |i: usize| u8::try_from((i * 31 + usize::from(shard) * 7 + (i >> 8) * 3) % 251);
    (0..len).map(|i| byte(i).expect("below 251")).collect()
}

fn hash(text: &str) -> Hash {
    let bytes = hex::decode(text).expect("hexadecimal");
    bytes.try_into().expect("32 bytes")
}

#[test]
fn checksums() {
    let text = include_str!("data/v1/checksums.txt");
    let mut lines = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .peekable();
    let mut n_writes = 0;
    while let Some(line) = lines.next() {
        assert_eq!(line[0], "write");
        let write = WriteId::from_bytes(&hex::decode(line[1]).unwrap()).unwrap();
        let mut roots = Vec::new();
        while let Some(line) = lines.next_if(|line| line[0] == "shard") {
            let index: u8 = line[1].parse().unwrap();
            let len: usize = line[2].parse().unwrap();
            let mut hashes = Vec::new();
            while let Some(block) = lines.next_if(|line| line[0] == "block") {
                assert_eq!(block[1].parse(), Ok(hashes.len()));
                hashes.push(hash(block[2]));
            }
            let bytes = content(index, len);
            assert_eq!(block_hashes(&write, index, 0, &bytes), hashes);
            let shard = ShardId { write, index };
            assert_eq!(verify_blocks(shard, 0, &bytes, &hashes), Ok(()));
            let root = shard_root(&write, index, len as u64, &hashes);
            assert_eq!(root, hash(line[3]));
            roots.push(root);
        }
        let end = lines.next().unwrap();
        assert_eq!(end[0], "roots");
        assert_eq!(roots_hash(&write, &roots), hash(end[1]));
        n_writes += 1;
    }
    assert_eq!(n_writes, 3);
}
