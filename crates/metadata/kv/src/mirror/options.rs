use lakeport_env::{Randomness, SystemRandom};
use std::sync::Arc;
use std::time::Duration;

/// What an open does when a copy that was live at the end can't be opened, but another can.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missing {
    /// Takes it for lost and goes on with the others. Right while no more copies are out of action
    /// than the mirror has to spare.
    #[default]
    AssumeLost,
    /// Refuses, until all are there.
    Refuse,
}

/// How a mirrored store is opened.
#[derive(Clone)]
pub struct MirrorOptions {
    /// Whether a new set is bootstrapped when all places are there and blank.
    pub initialize_if_blank: bool,
    /// What to do about live copies that can't be opened.
    pub missing: Missing,
    /// Where ids and marks come from.
    pub random: Arc<dyn Randomness>,
    /// A copy that is being filled is given up when a write takes this long. A live copy, which
    /// clients wait for, is dropped when it lags half as long behind another.
    pub stall_limit: Duration,
    /// How often places without a live copy are looked at again.
    pub look_every: Duration,
    /// Copies are written one after the other on the caller's thread, and nothing happens in the
    /// background; [`crate::MirroredKv::maintain`] is called by hand. For simulations.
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
