//! Maintenance of drives: heal, scrub, moves, garbage, orphans.
//!
//! Workers go over placement groups in the order of write ids, never over the namespace: a bounded number of
//! writes at a time, with a visible state, a throttle, and nothing that can't be repeated. What a step
//! does is `lakeport_object::maintenance`; here is who calls it, in what order and how fast.
//!
//! - Degraded writes and damage met by reads are healed at once, all the time.
//! - A *heal* on request looks at every shard of every write and reads it, then writes again what is
//!   missing or damaged.
//! - A drive that takes the place of a lost one is filled at once, by all nodes and as fast as it writes
//!   (`moves/refill/mod.rs`). Its positions keep the name of the lost one until every shard of them is there,
//!   so what was cut off, by a crash too, goes on by itself.
//! - Positions move to other drives when drives come or go, while clients run (`moves/mod.rs` says why
//!   nothing is lost by it).
//! - When new objects are cut otherwise than old ones, the old ones are written again (`restripe.rs`).
//! - A *scrub* does what a heal does, for one placement group after the other, within some weeks. A
//!   *census* on request reads and counts everything, and leaves repairs to the heal backlog.
//! - Garbage goes after its grace, which shrinks while space is short; shards of writes that were
//!   never committed are found by asking their home groups.
//!
//! Every node of a cluster runs this, and [`Duties`] say what of the routine work is its own. A census, a heal
//! and the heal backlog have one coordinator, which shares them out over all nodes (`dispatch.rs`).
//!
//! **Invariant:** decides nothing by age alone. The home group of a write says that it is garbage, and a
//! copy that a position has left behind goes only when the drive that it belongs to has it.

mod batch;
mod census;
mod damage;
mod dispatch;
mod duties;
mod garbage;
mod grace;
mod heal;
mod healer;
mod job;
mod moves;
mod notes;
mod pace;
mod pass;
mod patience;
mod restripe;
mod scrub;
mod settings;
mod workers;

pub use batch::{Batch, BatchReport};
pub use duties::{Duties, Everything};
pub use garbage::GarbageHold;
pub use grace::shortened_grace;
pub use healer::Healer;
pub use job::{JobId, JobKind, JobState, JobView, NotStopped};
pub use settings::Settings;
pub use workers::BatchPeers;
