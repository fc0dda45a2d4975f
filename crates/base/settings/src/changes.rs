//! What the change of a setting means to an operator.

use crate::{
    AUDIT_MAX_SIZE, AUDIT_RETENTION, AUDIT_TABLE_RETENTION, REPLICA_RECOVERY_WINDOW,
    SHARING_HISTORY_WINDOW,
};
use lakeport_types::{parse_duration, parse_size};
use std::time::Duration;

/// The stored value of a setting, or else the default that its description ends with.
pub fn effective_value(name: &str, stored: Option<&str>) -> String {
    let description = crate::find(name).map(|setting| setting.description()).unwrap_or_default();
    let default =
        description.rsplit_once("(default: ").and_then(|(_, rest)| rest.strip_suffix(')'));
    stored.or(default).unwrap_or("the default").to_owned()
}

/// Such as `1 hour 30 minutes`.
pub fn duration_in_words(duration: Duration) -> String {
    let mut left = duration.as_secs();
    let mut parts = Vec::new();
    for (seconds, unit) in [(86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")] {
        match left / seconds {
            0 => {}
            1 => parts.push(format!("1 {unit}")),
            n => parts.push(format!("{n} {unit}s")),
        }
        left %= seconds;
    }
    parts.join(" ")
}

/// A duration in words, so that `6m` is not taken for months. Any other value stays as it is.
pub fn in_words(value: &str) -> String {
    parse_duration(value).map_or_else(|_| value.to_owned(), duration_in_words)
}

/// What is deleted for good when a setting changes between these effective values.
pub fn deletion(name: &str, old: &str, new: &str) -> Option<String> {
    // With the amount that `off` keeps.
    let limits = [
        (AUDIT_RETENTION.name(), u64::MAX, "audit records"),
        (AUDIT_MAX_SIZE.name(), u64::MAX, "audit records"),
        (AUDIT_TABLE_RETENTION.name(), u64::MAX, "rows of the audit table"),
        (SHARING_HISTORY_WINDOW.name(), 0, "files that paused streams need"),
        (REPLICA_RECOVERY_WINDOW.name(), 0, "old versions that replicas keep for restores"),
    ];
    let (_, off, what) = limits.into_iter().find(|(limit, ..)| *limit == name)?;
    let amount = |text| {
        parse_duration(text)
            .map(|period| period.as_secs())
            .or_else(|_| parse_size(text))
            .unwrap_or(off)
    };
    (amount(new) < amount(old)).then(|| {
        format!(
            "{name} goes from {} to {}: {what} beyond that are deleted for good",
            in_words(old),
            in_words(new)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_limit_deletes() {
        let old = effective_value("audit.retention", None);
        assert!(
            deletion("audit.retention", &old, "6m").unwrap().contains("from 90 days to 6 minutes")
        );
        for (name, more, less) in [
            ("audit.table_retention", "off", "3660d"),
            ("replication.recovery_window", "1s", "off"),
            ("audit.max_size", "1GiB", "900MB"),
        ] {
            assert!(
                deletion(name, more, less).is_some() && deletion(name, less, more).is_none(),
                "{name}"
            );
        }
        assert_eq!(deletion("scrub.every", "30d", "1d"), None);
        assert_eq!([in_words("90m"), in_words("off")], ["1 hour 30 minutes", "off"]);
    }
}
