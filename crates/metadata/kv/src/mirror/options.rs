use lakeport_env::{Randomness, SystemRandom};
use std::sync::Arc;
use std::time::Duration;

/// What an open does when some, but not all, of the last live copies can't be opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missing {
    /// Treats them as lost and continues with the others. This is safe while no more copies have
    /// failed than the mirror tolerates.
    #[default]
    AssumeLost,
    /// Refuses to open until all of them are present.
    Refuse,
}

#[derive(Clone)]
pub struct MirrorOptions {
    /// Whether a new set is bootstrapped when all locations are present and blank.
    pub initialize_if_blank: bool,
    /// What to do about live copies that can't be opened.
    pub missing: Missing,
    /// The source of ids and generation marks.
    pub random: Arc<dyn Randomness>,
    /// A fill is abandoned when one write takes this long. A live copy, which clients wait for, is
    /// dropped when it lags half as long behind another.
    pub stall_limit: Duration,
    /// How often the locations without a live copy are checked.
    pub look_every: Duration,
    /// For simulations: copies are written sequentially on the caller's thread, and nothing runs in
    /// the background. The caller must call [`crate::MirroredKv::maintain`].
    pub inline: bool,
}

impl Default for MirrorOptions {
    fn default() -> Self {
        Self {
            initialize_if_blank: false,
            missing: Missing::AssumeLost,
            random: Arc::new(SystemRandom),
            stall_limit: Duration::from_secs(10),
            look_every: Duration::from_secs(10),
            inline: false,
        }
    }
}
