//! Holds what the kernel needs to scan a version, without the list of its commits.
//!
//! The kernel's own snapshot has an entry for each commit since its checkpoint, so it is too large to keep for many versions.
//! Those commits follow from the two version numbers, so the snapshot is put together again for each scan, without I/O.

use super::KernelSnapshot;
use super::error::explain;
use super::read::in_log;
use crate::error::Error;
use crate::log_files::commit_name;
use delta_kernel::log_segment::LogSegment;
use delta_kernel::log_segment_files::LogSegmentFiles;
use delta_kernel::path::ParsedLogPath;
use delta_kernel::table_configuration::TableConfiguration;
use delta_kernel::table_features::TableFeature;
use delta_kernel::{FileMeta, Snapshot};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The checkpoint, the protocol and the metadata, which consecutive versions share.
pub(crate) struct Basis {
    /// Of the version that the kernel loaded.
    pub(super) configuration: TableConfiguration,
    checkpoint_parts: Vec<ParsedLogPath>,
}

/// Says that a table's commits have in-commit timestamps.
#[derive(Clone, Copy)]
pub(crate) struct OwnTimes {
    /// `None` if they have had them from the first one on.
    pub(crate) enabled: Option<Enabled>,
}

/// The first commit with an in-commit timestamp.
#[derive(Clone, Copy)]
pub(crate) struct Enabled {
    pub(crate) version: u64,
    pub(crate) timestamp: i64,
}

impl Basis {
    pub(crate) fn of(kernel: &KernelSnapshot) -> Arc<Self> {
        Arc::new(Self {
            configuration: kernel.table_configuration().clone(),
            checkpoint_parts: kernel.log_segment().listed.checkpoint_parts.clone(),
        })
    }

    /// The version of the checkpoint that a scan starts from.
    pub(crate) fn checkpoint(&self) -> Option<u64> {
        self.checkpoint_parts.first().map(|part| part.version)
    }

    pub(crate) fn own_times(&self) -> Option<OwnTimes> {
        let properties = self.configuration.table_properties();
        let version = properties.in_commit_timestamp_enablement_version;
        let enabled = version.zip(properties.in_commit_timestamp_enablement_timestamp);
        let enabled = enabled.map(|(version, timestamp)| Enabled { version, timestamp });
        let is_on = self.configuration.is_feature_enabled(&TableFeature::InCommitTimestamp);
        is_on.then_some(OwnTimes { enabled })
    }

    /// Bytes of memory, about. The kernel holds the schema in several forms.
    pub(crate) fn memory(&self) -> usize {
        4 * self.configuration.metadata().schema_string().len() + 512 * self.checkpoint_parts.len()
    }

    fn commits(&self, version: u64) -> RangeInclusive<u64> {
        self.checkpoint().map_or(0, |checkpoint| checkpoint + 1)..=version
    }

    /// The files of these versions among those from which the last one is read, each with its version and its name in the log's folder.
    pub(crate) fn files(
        &self,
        versions: RangeInclusive<u64>,
    ) -> impl Iterator<Item = (u64, String)> {
        let (first, last) = versions.into_inner();
        let parts = self.checkpoint_parts.iter().filter(move |part| part.version >= first);
        let commits = first.max(*self.commits(last).start())..=last;
        let parts = parts.map(|part| (part.version, part.filename.clone()));
        parts.chain(commits.map(|version| (version, commit_name(version))))
    }

    /// The names, in the log's folder, of the files from which a version is read.
    pub(super) fn file_names(&self, version: u64) -> Vec<String> {
        self.files(0..=version).map(|(_, name)| name).collect()
    }

    /// Returns the kernel's snapshot of a version that has this basis. The times of its commits are not set.
    pub(super) fn snapshot(&self, version: u64) -> Result<KernelSnapshot, Error> {
        let commits = self.commits(version).map(commit_file);
        let commits = commits.collect::<Result<Vec<_>, Error>>()?;
        let listed = LogSegmentFiles {
            latest_commit_file: commits.last().cloned(),
            ascending_commit_files: commits,
            checkpoint_parts: self.checkpoint_parts.clone(),
            max_published_version: Some(version),
            ..LogSegmentFiles::default()
        };
        let segment = LogSegment::try_new(listed, in_log("")?, Some(version), None);
        let loaded = &self.configuration;
        let configuration = if loaded.version() == version {
            loaded.clone()
        } else {
            let metadata = loaded.metadata().clone();
            let protocol = loaded.protocol().clone();
            TableConfiguration::try_new(metadata, protocol, loaded.table_root().clone(), version)
                .map_err(explain)?
        };
        Snapshot::new(segment.map_err(explain)?, configuration).map(Arc::new).map_err(explain)
    }
}

fn commit_file(version: u64) -> Result<ParsedLogPath, Error> {
    let file = FileMeta::new(in_log(&commit_name(version))?, 0, 0);
    let parsed = ParsedLogPath::<FileMeta>::try_from(file).map_err(explain)?;
    parsed.ok_or_else(|| Error::Internal { what: format!("version {version} has no file name") })
}
