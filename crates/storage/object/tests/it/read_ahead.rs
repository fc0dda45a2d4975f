//! A download reads ahead no more than its client has taken.

use crate::bytes::pattern;
use crate::world::{Shape, World, key};
use futures::StreamExt;
use lakeport_object::{GetRequest, RangeSpec, ReadAhead};
use lakeport_types::BLOCK_BYTES;
use std::time::Duration;

const MIB: usize = 1024 * 1024;

async fn drive_bytes(world: &World) -> usize {
    // The paused clock advances only when all fetches are done.
    tokio::time::sleep(Duration::from_millis(1)).await;
    let blocks = world.drives.iter().map(|drive| world.shards.counters(*drive).blocks);
    blocks.sum::<u64>() as usize * BLOCK_BYTES
}

#[tokio::test(start_paused = true)]
async fn the_window_of_an_open_ended_range_grows_with_what_is_taken() {
    let world = Shape::new(2, 1).build().await;
    let bytes = pattern(1, 20 * MIB);
    world.put("o", &bytes).await.unwrap();
    for start in [0, 5, MIB - 1] {
        world.shards.reset_counters();
        let range = RangeSpec::From(start as u64);
        let request = GetRequest::new(&world.bucket, key("o")).with_range(range);
        let mut body = ReadAhead::for_client(world.engine.get(&request)).await.unwrap().body;
        let mut taken = 0;
        let mut most_ahead = 0;
        while let Some(piece) = body.next().await.transpose().unwrap() {
            assert!(piece == bytes[start + taken..][..piece.len()]);
            taken += piece.len();
            let ahead = drive_bytes(&world).await - start % BLOCK_BYTES - taken;
            assert!(ahead <= if taken < MIB { MIB / 4 } else { taken }, "{ahead} after {taken}");
            most_ahead = most_ahead.max(ahead);
        }
        assert_eq!(start + taken, bytes.len());
        assert_eq!(drive_bytes(&world).await, taken + start % BLOCK_BYTES);
        assert!(most_ahead >= 4 * MIB, "{most_ahead}");
    }
}
