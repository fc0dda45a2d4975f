use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFault {
    Absent,
    Deleted,
    /// Answers that it can't tell.
    Unknown,
    Failed,
    /// Answers that it found the shard damaged.
    Corrupt,
    /// Answers "ok" with one byte of the data changed.
    FlippedByte,
    /// Answers "ok" with one byte of a hash changed.
    FlippedHash,
    /// Answers "ok" with the bytes of some other shard of the same drive, when it has one.
    Misdirected,
    /// Answers rightly, but only after this time.
    Slow(Duration),
    /// Never answers.
    Hang,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    RefuseBegin,
    /// Fails the append with this number, counted from 0 in each shard.
    FailAppend(usize),
    /// Appends take this long.
    SlowAppend(Duration),
    /// Never takes an append.
    HangAppend,
    /// Fails to finish; nothing is there.
    FailFinish,
    /// Finishes, and says that it failed.
    FinishUnreported,
    /// Never answers a finish; nothing is there.
    HangFinish,
    /// Finishes after this time.
    SlowFinish(Duration),
    /// Says that there is no space.
    Full,
}

/// What a drive was asked to do since it was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub reads: u64,
    /// Blocks read by them.
    pub blocks: u64,
    pub trailers: u64,
    pub begins: u64,
    pub appends: u64,
    pub finishes: u64,
    /// Shards deleted that were there.
    pub deletes: u64,
}
