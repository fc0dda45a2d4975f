//! The record of a table's maintenance runs. It is stored in the table's location, where every node
//! can read it.

use lakeport_settings::maintenance::Job;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Successful,
    Failed,
}

/// The results of a run. Counts that don't apply to its job are absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Counts {
    /// Snapshots that were expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) snapshots: Option<u64>,
    /// Files that were deleted or replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) files: Option<u64>,
    /// The size of `files`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    /// Those of `files` whose footer older readers reject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) repaired_files: Option<u64>,
    /// Files that compaction added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) new_files: Option<u64>,
    /// The size of `new_files`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) new_bytes: Option<u64>,
    /// Delete files that compaction removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delete_files: Option<u64>,
    /// Delete files that compaction added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) new_delete_files: Option<u64>,
    /// Small manifests that compaction merged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) manifests: Option<u64>,
    /// Unreferenced files that are marked for a later deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) marked_files: Option<u64>,
    /// Files that were due, and that Object Lock kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) locked_files: Option<u64>,
}

impl Counts {
    pub(crate) fn add(&mut self, more: Self) {
        for (sum, more) in [
            (&mut self.snapshots, more.snapshots),
            (&mut self.files, more.files),
            (&mut self.bytes, more.bytes),
            (&mut self.repaired_files, more.repaired_files),
            (&mut self.new_files, more.new_files),
            (&mut self.new_bytes, more.new_bytes),
            (&mut self.delete_files, more.delete_files),
            (&mut self.new_delete_files, more.new_delete_files),
            (&mut self.manifests, more.manifests),
            (&mut self.marked_files, more.marked_files),
            (&mut self.locked_files, more.locked_files),
        ] {
            if let Some(more) = more {
                *sum = Some(sum.unwrap_or(0).saturating_add(more));
            }
        }
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    pub(crate) outcome: Outcome,
    /// In milliseconds since the Unix epoch.
    pub(crate) began_ms: u64,
    /// Absent in records that earlier releases wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended_ms: Option<u64>,
    /// A failed run also counts the work that it completed.
    #[serde(default, skip_serializing_if = "Counts::is_empty")]
    pub(crate) counts: Counts,
    /// The error message of a failed run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) failure: String,
    /// Describes the work that a successful run left undone.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) warning: String,
}

/// A run without a recorded result: it is still in progress, or its node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StartedRun {
    pub(crate) run: Uuid,
    /// The node that executes the run and can report its progress; 0 on a single node.
    pub(crate) node: u64,
    /// By the clock of that node.
    pub(crate) began_ms: u64,
}

/// The last run of each job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Runs {
    #[serde(skip_serializing_if = "Option::is_none")]
    compaction: Option<Run>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshots: Option<Run>,
    #[serde(skip_serializing_if = "Option::is_none")]
    files: Option<Run>,
    /// Keyed by job name, so that a job added by a later release does not break parsing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    begun: BTreeMap<String, StartedRun>,
    /// Set once a move of `main` has undone a compaction: the branch that it moved to, or an empty
    /// name if that is gone. The snapshots that show this expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) undone_by: Option<String>,
}

impl Runs {
    /// The record's name in the table's location. The orphan file removal of engines skips names
    /// that start with a dot.
    pub(crate) const NAME: &'static str = ".lakeport-maintenance";

    pub(crate) fn last(&self, job: Job) -> Option<&Run> {
        match job {
            Job::Compaction => self.compaction.as_ref(),
            Job::Snapshots => self.snapshots.as_ref(),
            Job::Files => self.files.as_ref(),
        }
    }

    /// Returns the job's run that has no recorded result.
    pub(crate) fn begun(&self, job: Job) -> Option<StartedRun> {
        self.begun.get(job.name()).copied()
    }

    pub(crate) fn begin(&mut self, job: Job, begun: StartedRun) {
        self.begun.insert(job.name().to_owned(), begun);
    }

    /// Records the result of the run `name`. If another run has begun since, that one stays
    /// registered.
    pub(crate) fn end(&mut self, job: Job, name: Uuid, run: Run) {
        if self.begun(job).is_some_and(|begun| begun.run == name) {
            self.begun.remove(job.name());
        }
        match job {
            Job::Compaction => self.compaction = Some(run),
            Job::Snapshots => self.snapshots = Some(run),
            Job::Files => self.files = Some(run),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: Uuid = Uuid::from_u128(1);

    fn run(outcome: Outcome, began_ms: u64) -> Run {
        Run {
            outcome,
            began_ms,
            ended_ms: None,
            counts: Counts::default(),
            failure: String::new(),
            warning: String::new(),
        }
    }

    fn check(text: &str, expected: &Runs) {
        let text = text.trim_end();
        assert_eq!(serde_json::from_str::<Runs>(text).unwrap(), *expected);
        assert_eq!(serde_json::to_string(expected).unwrap(), text);
    }

    /// Records that a release has written must stay readable.
    #[test]
    fn golden() {
        let mut runs = Runs::default();
        let successful = run(Outcome::Successful, 1_795_132_800_000);
        runs.end(Job::Snapshots, NAME, successful);
        let failed =
            Run { failure: "no luck".to_owned(), ..run(Outcome::Failed, 1_795_132_800_001) };
        runs.end(Job::Files, NAME, failed);
        check(include_str!("../tests/data/v1/runs.json"), &runs);

        let mut runs = Runs::default();
        let warned =
            Run { warning: "not all".to_owned(), ..run(Outcome::Successful, 1_795_132_800_002) };
        runs.end(Job::Compaction, NAME, warned);
        check(include_str!("../tests/data/v1/warned.json"), &runs);

        let mut runs = Runs::default();
        let counted = Run {
            ended_ms: Some(1_795_132_800_004),
            counts: Counts {
                files: Some(3),
                bytes: Some(30),
                new_files: Some(1),
                new_bytes: Some(20),
                ..Counts::default()
            },
            ..run(Outcome::Successful, 1_795_132_800_003)
        };
        runs.end(Job::Compaction, NAME, counted);
        let begun = StartedRun { run: NAME, node: 2, began_ms: 1_795_132_800_005 };
        runs.begin(Job::Files, begun);
        check(include_str!("../tests/data/v1/begun.json"), &runs);

        let runs = Runs { undone_by: Some("staging".to_owned()), ..Runs::default() };
        check(include_str!("../tests/data/v1/undone.json"), &runs);
    }

    #[test]
    fn a_run_ends_no_other() {
        let mut runs = Runs::default();
        let begun = |run| StartedRun { run, node: 0, began_ms: 1 };
        runs.begin(Job::Files, begun(NAME));
        let next = begun(Uuid::from_u128(2));
        runs.begin(Job::Files, next);
        runs.end(Job::Files, NAME, run(Outcome::Failed, 1));
        assert_eq!(runs.begun(Job::Files), Some(next));
        runs.end(Job::Files, next.run, run(Outcome::Successful, 2));
        assert_eq!(runs.begun(Job::Files), None);
        assert_eq!(runs.last(Job::Files).unwrap().began_ms, 2);
    }

    #[test]
    fn sums() {
        let mut counts = Counts::default();
        assert!(counts.is_empty());
        for files in [Some(0), Some(2), None] {
            counts.add(Counts { files, ..Counts::default() });
        }
        assert_eq!((counts.files, counts.bytes), (Some(2), None));
    }
}
