use crate::error::Error;
use lakeport_types::{BLOCK_BYTES, ShardId, WriteId};

/// Bytes of a block; the last one of a shard may be shorter.
pub const BLOCK: usize = BLOCK_BYTES;

/// A BLAKE3 hash.
pub type Hash = [u8; 32];

/// Keys that keep the three kinds of hash apart; a new format gets new ones.
const BLOCK_DOMAIN: Hash = domain(b"lakeport v1 block");
const SHARD_DOMAIN: Hash = domain(b"lakeport v1 shard root");
const ROOTS_DOMAIN: Hash = domain(b"lakeport v1 roots");

/// The text, filled up with zero bytes.
const fn domain(text: &[u8]) -> Hash {
    let mut key = [0; 32];
    let mut at = 0;
    while at < text.len() {
        key[at] = text[at];
        at += 1;
    }
    key
}

/// Blocks of a shard of `shard_len` bytes.
pub const fn n_blocks(shard_len: u64) -> u64 {
    shard_len.div_ceil(BLOCK as u64)
}

/// The hash of one block, which no other bytes and no other place have.
///
/// The place goes in as the key, so that the bytes are hashed from the beginning of a chunk: a
/// prefix would put all of them off the boundaries that BLAKE3's vector code works on.
pub fn block_hash(write: &WriteId, shard: u8, block: u64, bytes: &[u8]) -> Hash {
    const LEN: usize = WriteId::ENCODED_LEN;
    let mut position = [0; LEN + 9];
    position[..LEN].copy_from_slice(&write.to_bytes());
    position[LEN] = shard;
    position[LEN + 1..].copy_from_slice(&block.to_be_bytes());
    let key = blake3::keyed_hash(&BLOCK_DOMAIN, &position);
    blake3::keyed_hash(key.as_bytes(), bytes).into()
}

/// The hashes of consecutive blocks. `bytes` begins with block `first_block`, and ends with a whole
/// block or with the end of the shard.
pub fn block_hashes(write: &WriteId, shard: u8, first_block: u64, bytes: &[u8]) -> Vec<Hash> {
    (first_block..)
        .zip(bytes.chunks(BLOCK))
        .map(|(block, bytes)| block_hash(write, shard, block, bytes))
        .collect()
}

/// Verifies consecutive blocks that were read from somewhere. [`Error::BlockMismatch`] names the
/// first block that isn't the one written there.
pub fn verify_blocks(
    shard: ShardId,
    first_block: u64,
    bytes: &[u8],
    hashes: &[Hash],
) -> Result<(), Error> {
    let blocks = bytes.len().div_ceil(BLOCK);
    if blocks != hashes.len() {
        let hashes = hashes.len();
        return Err(Error::BlockCount { shard, hashes, blocks });
    }
    for ((block, bytes), expected) in (first_block..).zip(bytes.chunks(BLOCK)).zip(hashes) {
        if block_hash(&shard.write, shard.index, block, bytes) != *expected {
            return Err(Error::BlockMismatch { shard, block });
        }
    }
    Ok(())
}

/// The hash over a shard's length in bytes and all its block hashes, in order.
pub fn shard_root(write: &WriteId, shard: u8, len: u64, blocks: &[Hash]) -> Hash {
    let mut hasher = blake3::Hasher::new_keyed(&SHARD_DOMAIN);
    hasher.update(&write.to_bytes());
    hasher.update(&[shard]);
    hasher.update(&len.to_be_bytes());
    hasher.update(&(blocks.len() as u64).to_be_bytes());
    hasher.update(blocks.as_flattened());
    hasher.finalize().into()
}

/// The hash over the roots of all shards of a write, in order: what the index record holds.
pub fn roots_hash(write: &WriteId, roots: &[Hash]) -> Hash {
    let mut hasher = blake3::Hasher::new_keyed(&ROOTS_DOMAIN);
    hasher.update(&write.to_bytes());
    hasher.update(&(roots.len() as u64).to_be_bytes());
    hasher.update(roots.as_flattened());
    hasher.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::IndexGroupId;
    use proptest::prelude::*;
    use std::collections::HashSet;

    fn write(counter: u64) -> WriteId {
        WriteId { group: IndexGroupId(3), epoch: 7, incarnation: 11, counter }
    }

    fn shard(counter: u64, index: u8) -> ShardId {
        let write = write(counter);
        ShardId { write, index }
    }

    #[test]
    fn every_position_has_its_own_hash() {
        let mut seen = HashSet::new();
        for counter in 0..4 {
            for index in 0..4 {
                for block in 0..4 {
                    assert!(seen.insert(block_hash(&write(counter), index, block, b"same")));
                }
                let some_blocks: [Hash; 2] = [[1; 32], [2; 32]];
                assert!(seen.insert(shard_root(&write(counter), index, 9, &some_blocks)));
                assert!(seen.insert(shard_root(&write(counter), index, 8, &some_blocks)));
                assert!(seen.insert(shard_root(&write(counter), index, 9, &some_blocks[..1])));
            }
            let roots: [Hash; 2] = [[1; 32], [2; 32]];
            assert!(seen.insert(roots_hash(&write(counter), &roots)));
            assert!(seen.insert(roots_hash(&write(counter), &[roots[1], roots[0]])));
        }
    }

    #[test]
    fn swapped_blocks_fail() {
        let bytes = [vec![1; BLOCK], vec![2; BLOCK]].concat();
        let hashes = block_hashes(&write(1), 0, 5, &bytes);
        assert_eq!(verify_blocks(shard(1, 0), 5, &bytes, &hashes), Ok(()));
        let mismatch = |shard, block| Err(Error::BlockMismatch { shard, block });
        let swapped = [vec![2; BLOCK], vec![1; BLOCK]].concat();
        let check = |shard: ShardId, first, bytes: &[u8], hashes: &[Hash], block| {
            assert_eq!(verify_blocks(shard, first, bytes, hashes), mismatch(shard, block));
        };
        // Swapped together with their hashes, of another shard, another write, another place.
        check(shard(1, 0), 5, &swapped, &[hashes[1], hashes[0]], 5);
        check(shard(1, 1), 5, &bytes, &hashes, 5);
        check(shard(2, 0), 5, &bytes, &hashes, 5);
        check(shard(1, 0), 6, &bytes, &hashes, 6);
        check(shard(1, 0), 5, &bytes[..2 * BLOCK - 1], &hashes, 6);
        assert_eq!(
            verify_blocks(shard(1, 0), 5, &bytes, &hashes[..1]),
            Err(Error::BlockCount { shard: shard(1, 0), hashes: 1, blocks: 2 })
        );
    }

    proptest! {
        #[test]
        fn any_flipped_bit_is_found(len in 1..3 * BLOCK, at in any::<prop::sample::Index>(), bit in 0..8u32) {
            let mut bytes: Vec<u8> = (0..=250).cycle().take(len).collect();
            let hashes = block_hashes(&write(1), 2, 0, &bytes);
            prop_assert_eq!(hashes.len() as u64, n_blocks(len as u64));
            prop_assert_eq!(verify_blocks(shard(1, 2), 0, &bytes, &hashes), Ok(()));
            let at = at.index(len);
            bytes[at] ^= 1u8 << bit;
            let block = (at / BLOCK) as u64;
            let found = verify_blocks(shard(1, 2), 0, &bytes, &hashes);
            prop_assert_eq!(found, Err(Error::BlockMismatch { shard: shard(1, 2), block }));
        }
    }
}
