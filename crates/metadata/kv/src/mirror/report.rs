/// What stands where in a mirrored store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorReport {
    /// Id of the set, in hexadecimal digits.
    pub set: String,
    /// The present generation.
    pub generation: u64,
    /// Batches written since the set was bootstrapped.
    pub sequence: u64,
    /// Whether this open bootstrapped the set.
    pub bootstrapped: bool,
    /// One entry for each place, in the order in which they were given.
    pub copies: Vec<CopyReport>,
}

/// One place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyReport {
    pub place: String,
    /// What it holds.
    pub state: CopyState,
    /// Whether it is to hold a copy: see [`crate::MirroredKv::set_place`].
    pub is_wanted: bool,
    /// `false` for a live copy whose directory was removed or unmounted. The last copy stays live even then.
    pub is_in_place: bool,
}

/// What a place holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// A live copy.
    Live,
    /// A live copy that was this many batches behind at the open, and isn't any more.
    CaughtUp {
        /// Number of batches.
        batches: u64,
    },
    /// A copy that missed a generation; it will be filled again.
    Stale {
        /// The generation it knows.
        generation: u64,
    },
    /// Nothing yet; it will be filled.
    Blank,
    /// It is being filled.
    Filling,
    /// Not there.
    Absent {
        /// What the look met.
        reason: String,
    },
    /// Does not open. It is filled again when its witness file says that it belongs to this set.
    Damaged {
        /// What the look met.
        reason: String,
    },
    /// Was live until an error; it will be filled again.
    Lost { reason: String },
    /// Holds something that must not be overwritten: another set's copy, or one whose history has
    /// parted from this one's. Needs an operator.
    Refused {
        /// What was found.
        reason: String,
    },
}

impl MirrorReport {
    /// Returns the number of live copies.
    pub fn n_live(&self) -> usize {
        let copies = self.copies.iter();
        copies.filter(|copy| copy.state.is_live()).count()
    }
}

impl CopyState {
    /// Whether it is written and read.
    pub fn is_live(&self) -> bool {
        matches!(self, Self::Live | Self::CaughtUp { .. })
    }
}
