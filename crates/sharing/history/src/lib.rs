//! The third stage of sharing: which versions a recipient gets, in which order, and for how long.
//!
//! `versions` finds and opens the published versions. `reads` records what recipients were told, so that streams can continue
//! (`continuity`) in lists whose order lasts (`slots`). `times` finds versions by their publication. `retention` keeps the files of
//! promised versions, and `erasure` ends copies with their sources. [`History`] has the handles of these parts.
//!
//! **Invariant:** a recipient continues with the right rows, or gets an error.

mod continuity;
mod delta_logs;
mod erasure;
mod followed;
mod history;
mod identity;
mod numbering;
mod published;
mod reads;
mod resets;
mod resolved;
mod retention;
mod slots;
mod stream;
mod times;
mod versions;
mod write_properties;

pub use continuity::{ListedVersions, Streams};
pub use delta_logs::DeltaLogs;
pub use erasure::CopyErasure;
pub use history::History;
pub use identity::Identities;
pub use numbering::Numbering;
pub use reads::{Reader, Reads, from_version};
pub use resolved::{Reading, ResolvedTable};
pub use retention::chains::{Chains, has_own_snapshots, has_snapshot_chain, n_links_before_grant};
pub use retention::locations::locations_of;
pub use retention::needs::PromisedFiles;
pub use retention::readers::granted_at;
pub use retention::release::Retention;
pub use retention::survey::RetainedBytes;
pub use slots::{Label, Slots, may_pass, plan_of_scope, scope_of};
pub use stream::Epoch;
pub use times::PublicationTimes;
pub use versions::Versions;
