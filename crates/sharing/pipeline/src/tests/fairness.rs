//! A recipient's rewrites don't wait for those of another.

use super::lifetime::filtered;
use super::world::World;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use lakeport_metadata::control::SharedTable;
use lakeport_table_read::At;
use std::pin::pin;
use uuid::Uuid;

fn recipient(n: u128) -> Party {
    Party::recipient(Uuid::from_u128(n))
}

/// Takes all permits that a party can get, as rewrites that never end would.
fn take_all(queue: &FairQueue, party: &Party) -> Vec<Permit> {
    std::iter::from_fn(|| queue.try_acquire(party, 1)).collect()
}

async fn n_listed(world: &World, shared: &SharedTable, party: Party) -> usize {
    party.scope(Box::pin(world.query(shared, At::Latest))).await.files.len()
}

/// Both want the same copies, for which the busy one has asked first.
#[tokio::test(flavor = "multi_thread")]
async fn a_query_passes_the_rewrites_of_a_busy_recipient_with_and_without_the_cache() {
    for has_cache in [true, false] {
        let world = World::new().await;
        let (_, shared, files) = filtered(&world, 620..660).await;
        world.pipeline.history.erasure.erase_copies(&shared.source).await.unwrap();
        if !has_cache {
            world.fill_drive().await;
        }
        let rewrites = &world.pipeline.resources.permits.rewrites;
        let busy = recipient(1);
        let endless = take_all(rewrites, &busy);
        let mut queued = pin!(n_listed(&world, &shared, busy.clone()));
        let is_queued = async {
            while rewrites.n_waiting(&busy) == 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            _ = &mut queued => panic!("a recipient took more than its share of the rewrites"),
            () = is_queued => {}
        }
        assert_eq!(n_listed(&world, &shared, recipient(2)).await, files.len());
        drop(endless);
        assert_eq!(queued.await, files.len());
    }
}
