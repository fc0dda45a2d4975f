//! The configuration of the audit log: the `audit.*` settings, and the sealed webhook.

use http::HeaderValue;
use lakeport_admin_api::AuditWebhook;
use lakeport_gateway::Sealer;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_settings::audit::AuditTable;
use lakeport_settings::{
    AUDIT_ENABLED, AUDIT_FILE, AUDIT_MAX_SIZE, AUDIT_RETENTION, AUDIT_TABLE, AUDIT_TABLE_INTERVAL,
    AUDIT_TABLE_RETENTION,
};
use std::time::Duration;

/// The sealed secret that holds the webhook as JSON, or `null`. The URL is sealed with the token, so that whoever changes
/// it must supply the token again.
pub const WEBHOOK_SECRET: &str = "audit.webhook";

/// The longest time for which a changed retention deletes nothing.
const UNDO_TIME_MAX: Duration = Duration::from_hours(1);

/// A retention period. After a change it deletes nothing until it has passed once, or for an hour, so that a mistake
/// such as `6m` for six months can be undone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) period: Duration,
    changed_ms: u64,
}

impl Retention {
    fn read(view: &ControlView, name: &str, period: Duration) -> Result<Self, ReadError> {
        let changed_ms = view.setting(name)?.map_or(0, |setting| setting.current.changed.0);
        Ok(Self { period, changed_ms })
    }

    /// `None` while nothing may expire.
    pub(crate) fn at(self, now_ms: u64) -> Option<Duration> {
        let age = Duration::from_millis(now_ms.abs_diff(self.changed_ms));
        (age >= self.period.min(UNDO_TIME_MAX)).then_some(self.period)
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) is_enabled: bool,
    pub(crate) retention: Retention,
    pub(crate) max_bytes: u64,
    pub(crate) file: Option<String>,
    /// The error is that the stored webhook can't be decrypted.
    pub(crate) webhook: Option<Result<AuditWebhook, String>>,
    pub(crate) table: Option<AuditTable>,
    pub(crate) table_interval: Duration,
    pub(crate) table_retention: Option<Retention>,
}

impl Config {
    /// Fails rather than returning a default, which might delete records.
    pub(crate) fn read(view: &ControlView, sealer: &Sealer) -> Result<Self, ReadError> {
        let webhook = view.sealed_secret(WEBHOOK_SECRET)?.and_then(|row| {
            let plain = sealer.open(WEBHOOK_SECRET, &row.sealed_secret).ok();
            let parsed: Option<Option<AuditWebhook>> =
                plain.and_then(|plain| serde_json::from_slice(plain.expose()).ok());
            let damaged = || "the stored webhook can't be decrypted: set it again".to_owned();
            parsed.ok_or_else(damaged).transpose()
        });
        Ok(Self {
            is_enabled: AUDIT_ENABLED.try_get(view)?,
            retention: Retention::read(
                view,
                AUDIT_RETENTION.name(),
                AUDIT_RETENTION.try_get(view)?,
            )?,
            max_bytes: AUDIT_MAX_SIZE.try_get(view)?,
            file: AUDIT_FILE.try_get(view)?,
            webhook,
            table: AUDIT_TABLE.try_get(view)?,
            table_interval: AUDIT_TABLE_INTERVAL.try_get(view)?,
            table_retention: AUDIT_TABLE_RETENTION
                .try_get(view)?
                .map(|period| Retention::read(view, AUDIT_TABLE_RETENTION.name(), period))
                .transpose()?,
        })
    }
}

/// Validates a webhook, and returns its scheme, host and port. The rest of its URL may be a secret.
/// The error is for the operator, and repeats neither the URL nor the token.
pub fn validate_webhook(webhook: &AuditWebhook) -> Result<String, String> {
    lakeport_http::validate_endpoint("webhook", &webhook.url, webhook.token.as_deref())
}

/// The `Authorization` header of a webhook's requests.
pub(crate) fn authorization(webhook: &AuditWebhook) -> Result<Option<HeaderValue>, String> {
    webhook.token.as_deref().map(lakeport_http::authorization).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook(url: &str, token: Option<&str>) -> AuditWebhook {
        AuditWebhook { url: url.to_owned(), token: token.map(str::to_owned) }
    }

    #[test]
    fn only_the_origin_is_shown() {
        let origin = validate_webhook(&webhook("http://localhost:8088/a/secret?b", None));
        assert_eq!(origin.as_deref(), Ok("http://localhost:8088"));
        for url in ["", "localhost", "ftp://localhost/", "http://a:b@localhost/"] {
            assert!(validate_webhook(&webhook(url, None)).is_err(), "{url}");
        }
    }

    #[test]
    fn tokens() {
        let header = |token| authorization(&webhook("http://localhost", Some(token)));
        assert_eq!(header("abc").unwrap().unwrap(), "Bearer abc");
        assert_eq!(header("Splunk abc").unwrap().unwrap(), "Splunk abc");
        assert!(header("").is_err() && header("a\nb").is_err());
    }

    #[test]
    fn a_changed_retention_leaves_time_to_undo_it() {
        for (period, undo_ms) in
            [(Duration::from_mins(6), 360_000), (Duration::from_hours(24), 3_600_000)]
        {
            let retention = Retention { period, changed_ms: 5_000 };
            assert_eq!([0, 5_000, 4_999 + undo_ms].map(|now| retention.at(now)), [None; 3]);
            assert_eq!(retention.at(5_000 + undo_ms), Some(period));
        }
    }
}
