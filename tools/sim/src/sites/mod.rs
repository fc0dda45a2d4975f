//! Three stores that replicate to each other, under link faults, rollbacks and operator commands.
//!
//! Each site runs the real replication code, object engine and metadata state machines, without Raft. The [`ledger`] has
//! the invariants, and sees every site's contents after each change of them.

mod clients;
mod contents;
mod events;
mod ledger;
mod link;
mod metadata;
mod operator;
mod site;
#[cfg(test)]
mod tests;
mod world;

use crate::run::{Options, Report};
use std::sync::Arc;
use std::time::Duration;
use world::World;

/// Far longer than any run needs.
const RUN_MAX: Duration = Duration::from_secs(3_600);

/// Runs one seed. Like [`crate::run`], it is reproducible only as the first run of its process.
pub fn run_sites(options: Options) -> anyhow::Result<Report> {
    run_events(options, async |world| events::play(world).await)
}

/// Starts the sites, plays the events, and checks that the sites converge afterwards.
fn run_events(
    options: Options,
    play: impl AsyncFnOnce(&Arc<World>) -> anyhow::Result<()>,
) -> anyhow::Result<Report> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    runtime.block_on(async {
        let world = World::new(options)?;
        let story = Box::pin(async {
            for site in site::ALL {
                site::bootstrap(&world, site).await?;
            }
            play(&world).await?;
            operator::settle(&world).await
        });
        let result = tokio::select! {
            result = story => result,
            () = world.failed.notified() => Ok(()),
            () = tokio::time::sleep(RUN_MAX) => Err(anyhow::anyhow!("the run does not end")),
        };
        if let Err(error) = result {
            world.violated(format!("{error:#}"));
        }
        Ok(world.report())
    })
}
