//! What is left over on a drive that a position has left.

use crate::bytes::pattern;
use crate::moves::{move_to, release};
use crate::world::{Shape, World};
use lakeport_checksum::{block_hashes, shard_root};
use lakeport_env::AlignedBuf;
use lakeport_metadata::Fault;
use lakeport_object::maintenance::Leftovers;
use lakeport_shard::{Purpose, ShardPlacement, ShardStore, Trailer};
use lakeport_types::{DriveId, PlacementGroupId, ShardId};

const MIB: usize = 1024 * 1024;
const GROUP: PlacementGroupId = PlacementGroupId(0);

/// Shards on a drive that has no place for them, by what their home group says of the write.
#[tokio::test]
async fn leftovers_go_when_nobody_needs_them() {
    let world = Shape::new(2, 1).drives(4).build().await;
    for name in ["moved", "unmoved", "garbage", "orphan"] {
        if name == "orphan" {
            world.metadata.inject(Fault::UnknownLost);
        }
        let put = world.put(name, &pattern(1, MIB)).await;
        assert_eq!(put.is_err(), name == "orphan");
    }
    let old = world.drives[0];
    let mut ids: Vec<ShardId> = world.shards.all_shards().into_iter().map(|(_, s)| s).collect();
    ids.retain(|shard| shard.index == 0);
    let [moved, unmoved, garbage, orphan] = ids[..] else { panic!("{ids:?}") };
    world.delete("garbage").await.unwrap();
    for _ in 0..3 {
        world.write_ids.renew_all().await.unwrap();
    }
    let lease = world.write_ids.next(world.bucket.group).await.unwrap();
    let in_flight = ShardId { write: lease.id(), index: 0 };
    write_block(&world, old, in_flight).await;

    let look = async || world.engine.leftovers(old, GROUP, None).await.unwrap();
    assert_eq!(look().await, Leftovers::default(), "all have their place there");
    move_to(&world.metadata, 1, 0, world.drives[3]).await;
    assert_eq!(look().await, Leftovers::default(), "and still may have");
    let page = world.engine.references(world.bucket.group, GROUP, None, 10, false);
    for write in page.await.unwrap().writes {
        let wanted = u32::from(write.id() == moved.write);
        world.engine.rebuild_write(&write, wanted).await.unwrap();
    }
    release(&world.metadata, 2, 0).await;
    let found = look().await;
    assert_eq!((&found.spent[..], found.kept), (&[moved, orphan][..], 3));
    world.engine.remove_leftovers(old, &found.spent).await.unwrap();
    let mut left = world.shards.all_shards();
    left.retain(|(drive, _)| *drive == old);
    assert_eq!(left, [unmoved, garbage, in_flight].map(|shard| (old, shard)));
}

/// Writes a shard of one block.
async fn write_block(world: &World, drive: DriveId, shard: ShardId) {
    let place = ShardPlacement { placement_group: GROUP, group_epoch: 1 };
    let begun = world.shards.begin(drive, shard, place, Purpose::Client);
    let mut writer = begun.await.unwrap();
    let data = AlignedBuf::from_slice(&[7; 100]);
    let blocks = block_hashes(&shard.write, shard.index, 0, &data);
    let root = shard_root(&shard.write, shard.index, 100, &blocks);
    writer.append(data, blocks).await.unwrap();
    let trailer = Trailer { shard_len: 100, roots: vec![root; 3], all_blocks: Vec::new() };
    writer.finish(trailer).await.unwrap();
}
