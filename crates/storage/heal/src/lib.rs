//! Drive maintenance: heal, scrub, shard moves, garbage collection and orphan removal.
//!
//! Workers scan placement groups in write id order, never the namespace. They process a bounded
//! number of writes at a time, report their progress, are throttled, and take only idempotent
//! steps. `lakeport_object::maintenance` implements the steps, and this crate decides which node
//! runs them, in what order and how fast.
//!
//! - Degraded writes, and damage that reads find, are healed continuously.
//! - A manual *heal* reads every shard of every write, and rebuilds those that are missing or
//!   corrupt.
//! - A replacement for a lost drive is rebuilt at once, by all nodes and as fast as it can write
//!   (`moves/refill/mod.rs`). Its positions name the lost drive until all their shards are rebuilt,
//!   so the work resumes after an interruption or a crash.
//! - Positions move online when drives are added or removed. `moves/mod.rs` explains why this loses
//!   no data.
//! - When new objects get a different geometry, the old ones are rewritten (`restripe.rs`), and
//!   their placement groups are retired (`retire.rs`).
//! - A *scrub* does the work of a heal one placement group at a time, spread over weeks. A manual
//!   *census* reads and counts everything, and leaves repairs to the heal backlog.
//! - Garbage is deleted after a grace period, which shrinks while space is low. Shards of writes
//!   that were never committed are identified by asking their home groups.
//!
//! Every node runs this crate, and [`Duties`] selects its share of the routine work. A census, a
//! heal and the heal backlog each have one coordinator, which distributes the work over all nodes
//! (`dispatch.rs`).
//!
//! **Invariant:** nothing is deleted because of its age alone. Only a write's home group declares
//! it garbage, and a copy that a move left behind is deleted only when the assigned drive has the
//! shard.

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
mod restripe;
mod retire;
mod retry;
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
