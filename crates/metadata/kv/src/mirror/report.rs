#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorReport {
    /// The id of the set, in hexadecimal.
    pub set: String,
    pub generation: u64,
    /// The number of batches written since the set was bootstrapped.
    pub sequence: u64,
    /// Whether this open bootstrapped the set.
    pub bootstrapped: bool,
    /// One entry for each location, in the order in which they were given.
    pub copies: Vec<CopyReport>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyReport {
    pub location: String,
    pub state: CopyState,
    /// Whether the location should hold a copy; see [`crate::MirroredKv::set_location`].
    pub is_wanted: bool,
    /// `false` for a live copy whose directory was removed or unmounted. The last copy stays live
    /// even then.
    pub is_in_place: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyState {
    Live,
    /// The copy is live, and caught up by this many batches when the store was opened.
    CaughtUp {
        batches: u64,
    },
    /// The copy missed a generation, and will be filled again.
    Stale {
        /// The last generation that the copy stored.
        generation: u64,
    },
    /// The location is empty, and will be filled.
    Blank,
    Filling,
    /// The location is unavailable, or its copy was retired.
    Absent {
        reason: String,
    },
    /// The copy doesn't open. It is filled again if its witness file shows that it belongs to this
    /// set.
    Damaged {
        reason: String,
    },
    /// The copy was dropped or its fill failed after an error. It will be filled again.
    Lost {
        reason: String,
    },
    /// The location holds something that must not be overwritten, such as a copy of another set or
    /// a diverged copy. An operator must resolve this.
    Refused {
        reason: String,
    },
}

impl MirrorReport {
    pub fn n_live(&self) -> usize {
        let copies = self.copies.iter();
        copies.filter(|copy| copy.state.is_live()).count()
    }
}

impl CopyState {
    /// Whether the copy serves reads and writes.
    pub fn is_live(&self) -> bool {
        matches!(self, Self::Live | Self::CaughtUp { .. })
    }
}
