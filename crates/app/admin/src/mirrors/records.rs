//! The stored records of one bucket's mirrors. Format: `docs/internals/formats/mirrors.md`.

use crate::error::AdminError;
use lakeport_admin_api::{MIRROR_HEARTBEAT_MAX, MirrorError, MirrorProgress, MirrorState};
use lakeport_audit::{ArchiveStore, Document};
use lakeport_object::Error;
use lakeport_types::BucketId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const PREFIX: &str = "mirrors/";
/// Heartbeats that a process may miss.
const HEARTBEATS_MISSED_MAX: u32 = 6;
/// The least patience with a process, which outlasts an election.
const PATIENCE_MIN: Duration = Duration::from_secs(15);
/// How far a table may be behind, besides the pause between its rounds.
const LAG_MAX: Duration = Duration::from_mins(5);
/// Tries of a change that other writers keep overtaking.
const ATTEMPTS: usize = 20;

/// The processes, by principal and run ID. A heartbeat rewrites only these.
pub(super) type Runs = BTreeMap<String, Run>;
/// The tables, by folder.
pub(super) type Tables = BTreeMap<String, Table>;

/// A process of `table mirror`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Run {
    pub(super) host: String,
    pub(super) follow: bool,
    pub(super) interval_ms: u64,
    /// See [`lakeport_admin_api::MirrorReceipt::epoch`].
    pub(super) epoch: u64,
    pub(super) reports: u64,
    pub(super) reported_ms: u64,
    /// Whether it has exited, or the leader has found it silent.
    pub(super) ended: bool,
}

/// A table as its mirror last reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Table {
    /// Its key in [`Runs`].
    pub(super) run: String,
    pub(super) format: String,
    pub(super) source: String,
    pub(super) progress: MirrorProgress,
    pub(super) copied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) behind_since_ms: Option<u64>,
    /// The time of the first failure since it was current.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failing_since_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) vacuumed_ms: Option<u64>,
    /// The version at which a single run has left a Delta table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    /// The metadata file at which a single run has left an Iceberg table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) metadata_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<MirrorError>,
}

impl Run {
    /// How long it may be silent, and how long its tables may fail, before that needs an operator.
    pub(super) fn patience(&self) -> Duration {
        let heartbeat = Duration::from_millis(self.interval_ms).min(MIRROR_HEARTBEAT_MAX);
        (heartbeat * HEARTBEATS_MISSED_MAX).max(PATIENCE_MIN)
    }
}

impl Table {
    pub(super) fn is_delta(&self) -> bool {
        self.format == "delta"
    }

    pub(super) fn state(&self, run: &Run, now_ms: u64) -> MirrorState {
        let age = |since_ms: Option<u64>| {
            Duration::from_millis(now_ms.saturating_sub(since_ms.unwrap_or(now_ms)))
        };
        let lag_max = LAG_MAX.saturating_add(Duration::from_millis(run.interval_ms));
        match self.progress {
            MirrorProgress::Stopped => MirrorState::Stopped,
            _ if run.ended && run.follow => MirrorState::Gone,
            MirrorProgress::Failed if run.ended || age(self.failing_since_ms) >= run.patience() => {
                MirrorState::Failing
            }
            MirrorProgress::Failed => MirrorState::Retrying,
            _ if run.ended => MirrorState::Idle,
            MirrorProgress::Current => MirrorState::Current,
            _ if age(self.behind_since_ms) > lag_max => MirrorState::Lagging,
            _ => MirrorState::Copying,
        }
    }

    /// Returns `None` during a first copy.
    pub(super) fn lag_seconds(&self, run: &Run, now_ms: u64) -> Option<u64> {
        let since_ms = match self.progress {
            MirrorProgress::Current if run.ended => run.reported_ms,
            MirrorProgress::Current => now_ms,
            _ => self.behind_since_ms?,
        };
        Some(now_ms.saturating_sub(since_ms) / 1_000)
    }
}

/// The keys of a bucket's two documents. They have its ID, so that a later bucket of that name starts without mirrors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) runs: String,
    pub(super) tables: String,
}

impl Keys {
    pub(super) fn of(bucket: &str, id: BucketId) -> Self {
        let folder = format!("{PREFIX}{bucket}/{}", id.0);
        Self { runs: format!("{folder}/runs"), tables: format!("{folder}/tables") }
    }

    /// The name of the bucket that a document is about.
    pub(super) fn bucket_of(key: &str) -> &str {
        key.split('/').nth(1).unwrap_or_default()
    }
}

/// Reads a document. One that a restore has left without its data is deleted: running mirrors report again.
pub(super) async fn read<T>(store: &ArchiveStore, key: &str) -> Result<Document<T>, Error>
where
    T: DeserializeOwned + Default + Send + 'static,
{
    match store.document(key.to_owned()).await {
        Err(Error::Corrupt { .. }) => {
            store.delete_key(key.to_owned()).await?;
            store.document(key.to_owned()).await
        }
        found => found,
    }
}

/// Changes a document, and starts again if another request was faster. It writes nothing if the content stays the same.
pub(super) async fn update<T, R>(
    store: &ArchiveStore,
    key: &str,
    mut change: impl FnMut(&mut T) -> R,
) -> Result<R, AdminError>
where
    T: Serialize + DeserializeOwned + Default + Clone + PartialEq + Send + 'static,
{
    for _ in 0..ATTEMPTS {
        let mut document = Box::pin(read::<T>(store, key)).await?;
        let before = document.content.clone();
        let result = change(&mut document.content);
        if document.content == before {
            return Ok(result);
        }
        match Box::pin(store.replace(document)).await {
            Ok(()) => return Ok(result),
            Err(Error::PreconditionFailed | Error::NoSuchKey { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(AdminError::unavailable("too many mirrors of this bucket report at once"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const RUNS: &str = include_str!("../../tests/data/v1/mirror-runs.json");
    const TABLES: &str = include_str!("../../tests/data/v1/mirror-tables.json");

    #[test]
    fn the_golden_files_are_read_and_written_unchanged() {
        let runs: Runs = serde_json::from_str(RUNS).unwrap();
        let tables: Tables = serde_json::from_str(TABLES).unwrap();
        assert_eq!(json!(runs), serde_json::from_str::<Value>(RUNS).unwrap());
        assert_eq!(json!(tables), serde_json::from_str::<Value>(TABLES).unwrap());
        let states = tables.values().map(|table| table.state(&runs[&table.run], 1_800_000_100_000));
        let expected = [MirrorState::Idle, MirrorState::Failing, MirrorState::Idle];
        assert_eq!(Vec::from_iter(states), expected);
    }

    #[test]
    fn states_follow_the_progress_the_process_and_the_time() {
        use MirrorProgress::{Copying, Current, Failed, Stopped};
        // The progress, the seconds since it began, and the states under a running follower, an ended one and an ended single run.
        let cases = [
            (Current, 999, ["current", "gone", "idle"]),
            (Copying, 310, ["copying", "gone", "idle"]),
            (Copying, 311, ["lagging", "gone", "idle"]),
            (Failed, 59, ["retrying", "gone", "failing"]),
            (Failed, 60, ["failing", "gone", "failing"]),
            (Stopped, 0, ["stopped", "stopped", "stopped"]),
        ];
        let runs = [(true, false), (true, true), (false, true)].map(|(follow, ended)| Run {
            follow,
            ended,
            interval_ms: 10_000,
            ..Run::default()
        });
        for (progress, seconds, expected) in cases {
            let table = Table {
                progress,
                behind_since_ms: Some(0),
                failing_since_ms: Some(0),
                ..Table::default()
            };
            let states = runs.each_ref().map(|run| table.state(run, seconds * 1_000).to_string());
            assert_eq!(states, expected, "{table:?} after {seconds} s");
        }
    }
}
