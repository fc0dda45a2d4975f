//! The configuration of an Iceberg maintenance job as one line, such as `enabled interval=60`. Servers, warehouses and
//! tables use the same syntax.

use crate::{ICEBERG_COMPACTION, ICEBERG_SNAPSHOT_MANAGEMENT, ICEBERG_UNREFERENCED_FILE_REMOVAL};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A maintenance job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Merges small files and applies deletes.
    Compaction,
    /// Expires old snapshots.
    Snapshots,
    /// Deletes files that no snapshot references.
    Files,
}

impl Job {
    /// In the order in which they run: each leaves behind what the next ones remove.
    pub const ALL: [Self; 3] = [Self::Compaction, Self::Snapshots, Self::Files];

    /// Its name in requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Compaction => "icebergCompaction",
            Self::Snapshots => "icebergSnapshotManagement",
            Self::Files => "icebergUnreferencedFileRemoval",
        }
    }

    /// The name of the setting, and of the warehouse and table property, that configures it.
    pub fn setting(self) -> &'static str {
        match self {
            Self::Compaction => ICEBERG_COMPACTION.name(),
            Self::Snapshots => ICEBERG_SNAPSHOT_MANAGEMENT.name(),
            Self::Files => ICEBERG_UNREFERENCED_FILE_REMOVAL.name(),
        }
    }

    /// Its parameters, with their defaults.
    pub fn numbers(self) -> &'static [(Number, u64)] {
        match self {
            Self::Compaction => &[(Number::TargetFileSizeMb, 512), (Number::Interval, 60)],
            Self::Snapshots => &[
                (Number::MaxSnapshotAgeHours, 120),
                (Number::MinSnapshotsToKeep, 1),
                (Number::Interval, 60),
            ],
            // A run reads every manifest of the table, so it is daily.
            Self::Files => &[
                (Number::UnreferencedDays, 3),
                (Number::NoncurrentDays, 10),
                (Number::Interval, 24 * 60),
            ],
        }
    }
}

/// A parameter of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Number {
    /// Age at which snapshots expire.
    MaxSnapshotAgeHours,
    /// Snapshots that are kept whatever their age.
    MinSnapshotsToKeep,
    /// Age at which an unreferenced file is marked.
    UnreferencedDays,
    /// Time from marking a file to deleting it.
    NoncurrentDays,
    /// Size of the files that compaction writes.
    TargetFileSizeMb,
    /// Minutes between two runs.
    Interval,
}

impl Number {
    /// Its name in lines, requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::MaxSnapshotAgeHours => "maxSnapshotAgeHours",
            Self::MinSnapshotsToKeep => "minSnapshotsToKeep",
            Self::UnreferencedDays => "unreferencedDays",
            Self::NoncurrentDays => "noncurrentDays",
            Self::TargetFileSizeMb => "targetFileSizeMB",
            Self::Interval => "interval",
        }
    }

    /// Valid values. Zero would keep nothing or run all the time, and sums with a century of hours don't overflow.
    pub fn range(self) -> RangeInclusive<u64> {
        match self {
            // Smaller files don't help, and engines split larger ones. S3 Tables has the same range.
            Self::TargetFileSizeMb => 64..=512,
            _ => 1..=1_000_000,
        }
    }
}

/// What a server, a warehouse or a table sets for a job. What it leaves out is inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobConfig {
    /// Whether the job runs.
    pub is_enabled: Option<bool>,
    pub numbers: BTreeMap<Number, u64>,
}

impl JobConfig {
    /// Parses a line, which may be empty.
    pub fn parse(job: Job, line: &str) -> Result<Self, String> {
        let mut config = Self::default();
        for word in line.split_whitespace() {
            match word.split_once('=') {
                Some((name, number)) => {
                    let number = number.parse();
                    let number = number.map_err(|_| format!("{word}: expected a whole number"))?;
                    config.set(job, name, number)?;
                }
                None => config.is_enabled = Some(parse_status(word)?),
            }
        }
        Ok(config)
    }

    pub(crate) fn parse_setting(job: Job, line: &str) -> Result<Self, String> {
        let config = Self::parse(job, line)?;
        if config == Self::default() {
            Err("expected enabled or disabled, and optionally NAME=NUMBER".to_owned())
        } else {
            Ok(config)
        }
    }

    /// Sets a parameter by its name, in any case.
    ///
    /// # Errors
    /// The job has no such parameter, or the value is out of range.
    pub fn set(&mut self, job: Job, name: &str, value: u64) -> Result<(), String> {
        let mut numbers = job.numbers().iter().map(|(number, _)| *number);
        let found = numbers.find(|number| number.name().eq_ignore_ascii_case(name));
        let Some(number) = found else {
            let names = job.numbers().iter().map(|(number, _)| number.name());
            let names = names.collect::<Vec<_>>().join(", ");
            return Err(format!("unknown parameter {name}; use one of {names}"));
        };
        let range = number.range();
        if !range.contains(&value) {
            let name = number.name();
            let min = range.start();
            let max = range.end();
            return Err(format!("{name} must be from {min} to {max}"));
        }
        self.numbers.insert(number, value);
        Ok(())
    }

    /// The normalised line.
    pub fn line(&self, job: Job) -> String {
        let status = self.is_enabled.map(|is| status(is).to_owned());
        let numbers = job.numbers().iter().filter_map(|(number, _)| {
            let value = self.numbers.get(number)?;
            Some(format!("{}={value}", number.name()))
        });
        let words: Vec<String> = status.into_iter().chain(numbers).collect();
        words.join(" ")
    }
}

/// Parses `enabled` or `disabled`.
///
/// # Errors
/// Any other word.
pub fn parse_status(word: &str) -> Result<bool, String> {
    match word {
        "enabled" => Ok(true),
        "disabled" => Ok(false),
        _ => Err(format!("{word}: expected enabled or disabled")),
    }
}

/// `enabled` or `disabled`.
pub fn status(is_enabled: bool) -> &'static str {
    if is_enabled { "enabled" } else { "disabled" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AnySetting;

    #[test]
    fn lines() {
        let validate = |line| ICEBERG_SNAPSHOT_MANAGEMENT.validate(line);
        let stored = validate("  minSnapshotsToKeep=5   disabled ");
        assert_eq!(stored.as_deref(), Ok("disabled minSnapshotsToKeep=5"));
        let stored = validate("maxsnapshotagehours=72");
        assert_eq!(stored.as_deref(), Ok("maxSnapshotAgeHours=72"));
        for (line, part) in [
            ("", "expected enabled or disabled"),
            ("on", "on: expected enabled"),
            ("interval=0", "from 1 to"),
            ("interval=x", "whole number"),
            ("unreferencedDays=3", "one of maxSnapshotAgeHours"),
        ] {
            assert!(validate(line).unwrap_err().contains(part), "{line}");
        }
        let small = ICEBERG_COMPACTION.validate("targetFileSizeMB=63");
        assert!(small.unwrap_err().contains("from 64 to 512"));
    }
}
