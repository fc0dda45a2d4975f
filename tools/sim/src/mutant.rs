use std::fmt;
use std::str::FromStr;

/// A mistake made on purpose around the nodes. That runs find it shows that the checks can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Votes are not flushed: a node that lost power may vote against its own word.
    VoteNotFlushed,
    /// Drives say that the log is flushed when it is not.
    FlushLies,
    /// Clients take a command for done when they don't know what became of it.
    AckBeforeCommit,
    /// Copies answer by an old word of the leader about how far they must be.
    OldReadIndex,
    /// The list that precedes a discard is empty.
    UnlistedDiscard,
}

impl Mutant {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::VoteNotFlushed,
        Self::FlushLies,
        Self::AckBeforeCommit,
        Self::OldReadIndex,
        Self::UnlistedDiscard,
    ];
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::VoteNotFlushed => "vote-not-flushed",
            Self::FlushLies => "flush-lies",
            Self::AckBeforeCommit => "ack-before-commit",
            Self::OldReadIndex => "old-read-index",
            Self::UnlistedDiscard => "unlisted-discard",
        })
    }
}

impl FromStr for Mutant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let mut all = Self::ALL.into_iter();
        let found = all.find(|mutant| mutant.to_string() == name);
        found.ok_or_else(|| {
            format!("no mutant {name}: there are {:?}", Self::ALL.map(|m| m.to_string()))
        })
    }
}
