use crate::fatal::{FatalReport, OnFatal};
use crate::one_thread::SimulatedDrives;
use lakeport_jobs::Runner;
use lakeport_metadata::control::FEATURE_LEVEL;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

#[derive(Clone)]
pub struct Settings {
    /// Directories for the vote guard: on other drives than the metadata store where there are
    /// others, several for as many drive losses. Without any the log is not guarded.
    pub guard_dirs: Vec<PathBuf>,
    /// Those of them that are written once a second, and that no commit waits for.
    pub trailing_guard_dirs: Vec<PathBuf>,
    /// Takes part although the log has lost acknowledged entries. For one start, by an operator who
    /// has no better copy. Only where no other node votes: a damaged log never votes with others.
    pub accept_log_loss: bool,
    /// `host:port` of this node's cluster listener, told to the others at each start.
    pub cluster_address: String,
    /// Where clients reach this node, told to the others at each start.
    pub api_address: String,
    /// What this binary understands.
    pub feature_level: u32,
    /// Holds the cluster's feature level here, unless it is higher already.
    pub hold_feature_level: Option<u32>,
    /// How long a command may wait and run before its proposer gives up.
    pub propose_timeout: Duration,
    /// How long a query waits for a leader: an election, and some.
    pub read_timeout: Duration,
    /// How long a start waits until the node has begun its incarnation.
    pub start_timeout: Duration,
    /// Pause between two renewals of the write epochs.
    pub renew_interval: Duration,
    pub timing: Timing,
    /// How much of a log stays when it is cut.
    pub kept_log: KeptLog,
    /// Where the groups run; by default where the node is started.
    pub runtime: Option<Handle>,
    /// Supervises the node's background jobs.
    pub runner: Runner,
    /// Takes the place of drives and threads in a simulation.
    pub simulated_drives: Option<Arc<dyn SimulatedDrives>>,
    /// Called once when this node can't go on. The process must end then: a core that has stopped
    /// answers errors for ever.
    pub on_fatal: OnFatal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_ms: u64,
    /// Shortest time without a leader before an election.
    pub election_min_ms: u64,
    /// Longest time without a leader before an election.
    pub election_max_ms: u64,
}

impl Default for Timing {
    /// Writes have to go on within three seconds after a node is lost. The longest way there, with
    /// what each step takes at most:
    ///
    /// | a process was killed | |
    /// | --- | --: |
    /// | its machine refuses connections, and the others stand for election (`Steward::outlive`) | 0.1 s |
    /// | votes, the first entry, and a round that confirms the leader: four flushes | 0.2 s |
    ///
    /// | a machine is gone without a word | |
    /// | --- | --: |
    /// | a lease and an election time-out, each `election_max_ms` | 2.0 s |
    /// | votes, first entry and confirmation, as above | 0.2 s |
    ///
    /// Meanwhile whoever had asked that machine is told after 1.5 s of silence (`SILENT_AFTER` in `lakeport-rpc`), and
    /// nobody else asks it. Where a node has several shards of an object, writes also wait until it is recorded as
    /// down: 0.25 s until the leader of the control plane looks, and 0.25 s until all nodes know.
    ///
    /// So 0.5 s are left for a busy machine. The minimum is ten times what an append takes on a slow drive, and
    /// nobody stands for election before a lease and that have passed.
    fn default() -> Self {
        Self { heartbeat_ms: 200, election_min_ms: 600, election_max_ms: 1_000 }
    }
}

/// How much of a log stays behind what is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptLog {
    /// Entries kept, unless they are large.
    pub entries: u64,
    /// Entries kept whatever their size.
    pub entries_min: u64,
    /// Bytes of entries kept, as long as there are more than `entries_min`.
    pub bytes: u64,
}

impl Default for KeptLog {
    /// So many entries that a follower that was away catches up from the log, and that a purge stays far
    /// from anything in flight: openraft panics when it purges what it has still to apply (its issue 2116),
    /// and a leader has two entries in flight. Fewer when they are large, or a store of many small objects
    /// would hold all of them twice; but never fewer than a thousand times what is in flight.
    fn default() -> Self {
        Self { entries: 50_000, entries_min: 5_000, bytes: 1024 * 1024 * 1024 }
    }
}

impl Settings {
    /// The usual settings; `on_fatal` must end the process.
    pub fn new(on_fatal: impl Fn(&FatalReport) + Send + Sync + 'static) -> Self {
        Self {
            guard_dirs: Vec::new(),
            trailing_guard_dirs: Vec::new(),
            accept_log_loss: false,
            cluster_address: String::new(),
            api_address: String::new(),
            feature_level: FEATURE_LEVEL,
            hold_feature_level: None,
            propose_timeout: Duration::from_secs(10),
            read_timeout: Duration::from_secs(5),
            start_timeout: Duration::from_secs(30),
            renew_interval: Duration::from_secs(30),
            timing: Timing::default(),
            kept_log: KeptLog::default(),
            runtime: None,
            runner: Runner::default(),
            simulated_drives: None,
            on_fatal: Arc::new(on_fatal),
        }
    }
}
