//! The Raft logs of a node: all groups in one family of the key-value store, written by one thread.
//!
//! [`GroupLog`] is the log of one group and what openraft sees of it; [`LogWriter`] gathers what the
//! groups append at the same time into one synced batch. Entries not yet flushed, and a few recent
//! ones, are kept in memory, so that they can be read the moment they are appended.
//!
//! **Invariants:** a callback runs only after the entry is flushed. The log has no hole: an append
//! that does not continue it is refused, a read that meets one is an error. Writes of a group are
//! done in the order in which they were asked for. After a failed write nothing is written any more;
//! one that the store had no space for has not failed, and is done when there is some
//! ([`SpaceRetry`]).

mod group_log;
mod holds;
mod open;
mod pace;
mod space_retry;
mod storage;
mod tail;
mod writer;

pub(crate) use group_log::GroupLog;
pub(crate) use holds::LogHolds;
pub(crate) use open::check_against_guard;
pub(crate) use pace::LogPace;
pub(crate) use space_retry::SpaceRetry;
pub(crate) use storage::GroupLogStorage;
pub(crate) use writer::LogWriter;
