//! Reads the configuration of a job from a request, a stored setting or the properties of a table.

use lakeport_catalog::extension::Error;
use lakeport_iceberg_format::TableMetadata;
use lakeport_settings::maintenance::{Job, JobConfig, Number, parse_status};
use serde::Deserialize;
use std::collections::BTreeMap;

const HOUR_MS: u64 = 3_600_000;

const MB: u64 = 1024 * 1024;

/// The largest target size. A file is stored by one request, and may exceed the target by half.
const FILE_BYTES_MAX: u64 = 2048 * MB;

/// The body of a configuration request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    value: WantedValue,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedValue {
    status: Option<String>,
    #[serde(default)]
    settings: BTreeMap<String, BTreeMap<String, u64>>,
}

/// Parses the job name in a path, ignoring case.
pub(crate) fn parse_job(name: &str) -> Result<Job, Error> {
    let mut jobs = Job::ALL.into_iter();
    let job = jobs.find(|job| job.name().eq_ignore_ascii_case(name));
    job.ok_or_else(|| {
        let names = Job::ALL.map(Job::name).join(", ");
        Error::malformed(format!("unknown maintenance job {name:?}: expected one of {names}"))
    })
}

/// Parses the body of a PUT, which replaces the whole configuration. The job is enabled unless the
/// request disables it.
pub(crate) fn read(job: Job, body: &[u8]) -> Result<JobConfig, Error> {
    let mut config = parse_body(job, body)?;
    config.is_enabled.get_or_insert(true);
    Ok(config)
}

/// Parses the body of a PATCH, which must set at least one value.
pub(crate) fn read_patch(job: Job, body: &[u8]) -> Result<JobConfig, Error> {
    let config = parse_body(job, body)?;
    if config == JobConfig::default() {
        Err(Error::malformed("the request must have a status or settings"))
    } else {
        Ok(config)
    }
}

/// Merges `more` into the stored line `own`, and returns the new line. Fails if the stored line is
/// invalid, because its intended values are unknown.
pub(crate) fn merge_into(more: &JobConfig, job: Job, own: Option<&str>) -> Result<String, Error> {
    let mut config = JobConfig::parse(job, own.unwrap_or_default()).map_err(|why| {
        let setting = job.setting();
        let job = job.name();
        Error::invalid(format!(
            "the stored value of {setting} is invalid ({why}): replace the whole configuration of {job} with PUT"
        ))
    })?;
    config.is_enabled = more.is_enabled.or(config.is_enabled);
    config.numbers.extend(&more.numbers);
    Ok(config.line(job))
}

fn parse_body(job: Job, body: &[u8]) -> Result<JobConfig, Error> {
    let request: Wanted =
        serde_json::from_slice(body).map_err(|error| Error::malformed(error.to_string()))?;
    let WantedValue { status, settings } = request.value;
    let is_enabled = status.as_deref().map(parse_status).transpose();
    let mut config =
        JobConfig { is_enabled: is_enabled.map_err(Error::malformed)?, ..JobConfig::default() };
    for (of, numbers) in settings {
        if of != job.name() {
            let message =
                format!("the settings are for {of}, but the path names the job {}", job.name());
            return Err(Error::malformed(message));
        }
        for (name, value) in numbers {
            config.set(job, &name, value).map_err(Error::malformed)?;
        }
    }
    Ok(config)
}

/// Parses a stored line. An invalid line disables the job, because it may have been meant to retain
/// more than the defaults do.
pub(crate) fn of_line(job: Job, line: Option<&str>) -> JobConfig {
    let config = line.map_or(Ok(JobConfig::default()), |line| JobConfig::parse(job, line));
    config.unwrap_or_else(|error| {
        tracing::warn!(%error, job = job.name(), "a maintenance job is disabled because its setting is invalid");
        JobConfig {
            is_enabled: Some(false),
            ..JobConfig::default()
        }
    })
}

/// Returns a table's own configuration. Values that its line does not set come from the standard
/// Iceberg properties for file size and snapshot expiry.
pub(crate) fn of_table(job: Job, table: &TableMetadata) -> JobConfig {
    let properties = table.properties();
    let mut config = of_line(job, properties.get(job.setting()).map(String::as_str));
    let known = |name: &str| properties.get(name)?.parse::<u64>().ok();
    for (number, _) in job.numbers() {
        let known = match number {
            Number::MaxSnapshotAgeHours => {
                let age_ms = known("history.expire.max-snapshot-age-ms");
                age_ms.map(|ms| ms.div_ceil(HOUR_MS))
            }
            Number::MinSnapshotsToKeep => known("history.expire.min-snapshots-to-keep"),
            Number::TargetFileSizeMb => {
                // It is followed even where it is outside the range of the setting.
                if let Some(bytes) = target_file_bytes(table) {
                    config.numbers.insert(*number, bytes.div_ceil(MB));
                }
                None
            }
            Number::UnreferencedDays | Number::NoncurrentDays | Number::Interval => None,
        };
        if let Some(known) = known {
            let range = number.range();
            let known = known.clamp(*range.start(), *range.end());
            config.numbers.entry(*number).or_insert(known);
        }
    }
    config
}

/// The table's `write.target-file-size-bytes`, unless its compaction setting names a size.
pub(crate) fn target_file_bytes(table: &TableMetadata) -> Option<u64> {
    let job = Job::Compaction;
    let properties = table.properties();
    let own = of_line(job, properties.get(job.setting()).map(String::as_str));
    let bytes = properties.get("write.target-file-size-bytes")?;
    let bytes: u64 = bytes.trim().parse().ok().filter(|bytes| *bytes > 0)?;
    (!own.numbers.contains_key(&Number::TargetFileSizeMb)).then_some(bytes.min(FILE_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_catalog::extension::Kind;
    use serde_json::{Value, json};

    #[test]
    fn a_line_that_cannot_be_read_switches_off() {
        let config = of_line(Job::Snapshots, Some("enabled maxAge=3"));
        assert_eq!(config.line(Job::Snapshots), "disabled");
    }

    #[test]
    fn requests() {
        let read = |body: &Value| super::read(Job::Snapshots, body.to_string().as_bytes());
        let body = json!({"value": {"settings": {"icebergSnapshotManagement": {"minSnapshotsToKeep": 3}}}});
        let line = read(&body).unwrap().line(Job::Snapshots);
        assert_eq!(line, "enabled minSnapshotsToKeep=3");
        for bad in [
            json!({}),
            json!({"value": {"status": "on"}}),
            json!({"value": {"status": "enabled", "more": 1}}),
            json!({"value": {"settings": {"icebergUnreferencedFileRemoval": {"unreferencedDays": 3}}}}),
            json!({"value": {"settings": {"icebergSnapshotManagement": {"minSnapshotsToKeep": 0}}}}),
            json!({"value": {"settings": {"icebergSnapshotManagement": {"minSnapshotsToKeep": -1}}}}),
        ] {
            assert_eq!(read(&bad).unwrap_err().kind, Kind::Malformed, "{bad}");
        }
    }

    #[test]
    fn what_is_not_named_stays_as_it_was() {
        let job = Job::Snapshots;
        let check = |value: Value, own: Option<&str>, expected: &str| {
            let config = read_patch(job, json!({"value": value}).to_string().as_bytes());
            assert_eq!(merge_into(&config.unwrap(), job, own).unwrap(), expected);
        };
        let interval = json!({"settings": {"icebergSnapshotManagement": {"interval": 5}}});
        check(interval.clone(), None, "interval=5");
        check(interval.clone(), Some("interval=6"), "interval=5");
        let own = Some("disabled minSnapshotsToKeep=3");
        check(interval, own, "disabled minSnapshotsToKeep=3 interval=5");
        check(json!({"status": "enabled"}), own, "enabled minSnapshotsToKeep=3");
        assert!(read_patch(job, br#"{"value": {}}"#).is_err());
        let config = read_patch(job, br#"{"value": {"status": "enabled"}}"#).unwrap();
        assert_eq!(merge_into(&config, job, Some("maxAge=3")).unwrap_err().kind, Kind::Invalid);
    }
}
