//! How long somebody may go on reading files that a table no longer has: by the URLs of its shares.

use crate::{ClientError, Context};
use lakeport_admin_api::{LIST_SETTINGS, Setting};
use lakeport_env::{Clock, SystemClock};
use lakeport_settings::SHARING_URL_EXPIRY;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The longest that can be set. Where it is not known what was set, this alone has to do: tables keep
/// removed files no longer unless they are told to.
const URL_TTL_MAX: Duration = Duration::from_hours(7 * 24);
/// How long a query goes on that hands out URLs, with room for clocks that differ.
const QUERY_TIME_MAX: Duration = Duration::from_hours(2);

/// Asks the store. Who may not see its settings has to reckon with the longest life.
pub(super) async fn reading_time(alias: &str, context: &Context) -> Result<Duration, ClientError> {
    let answer = match context.api(alias)?.get(&LIST_SETTINGS, []).await {
        Err(error) if error.exit_code() == 4 => return Ok(URL_TTL_MAX),
        answer => answer?,
    };
    let mut settings = answer.settings.into_iter();
    let set = settings.find(|setting| setting.key == SHARING_URL_EXPIRY.name());
    let now = i64::try_from(SystemClock::new().wall().secs()).unwrap_or_default();
    let now = OffsetDateTime::from_unix_timestamp(now).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    Ok(by_setting(&set.unwrap_or_default(), now))
}

fn by_setting(setting: &Setting, now: OffsetDateTime) -> Duration {
    let Some(changed) = &setting.changed_at else {
        return SHARING_URL_EXPIRY.default_value() + QUERY_TIME_MAX;
    };
    let changed = OffsetDateTime::parse(changed, &Rfc3339);
    // URLs keep the life that they were made with.
    if !changed.is_ok_and(|changed| now - changed > URL_TTL_MAX) {
        return URL_TTL_MAX;
    }
    let ttl = match &setting.value {
        None => SHARING_URL_EXPIRY.default_value(),
        Some(ttl) => SHARING_URL_EXPIRY.parse(ttl).unwrap_or(URL_TTL_MAX),
    };
    ttl + QUERY_TIME_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn no_longer_life_can_be_set() {
        let parse = |seconds: u64| SHARING_URL_EXPIRY.parse(&format!("{seconds}s"));
        assert_eq!(parse(URL_TTL_MAX.as_secs()), Ok(URL_TTL_MAX));
        assert!(parse(URL_TTL_MAX.as_secs() + 1).is_err());
    }

    #[test]
    fn what_was_set_long_ago_holds() {
        let now = OffsetDateTime::parse("2026-02-13T00:00:00Z", &Rfc3339).unwrap();
        let check = |setting: Value, hours: u64| {
            let field = |name: &str| setting[name].as_str().map(str::to_owned);
            let set = Setting {
                value: field("value"),
                changed_at: field("changedAt"),
                ..Setting::default()
            };
            assert_eq!(by_setting(&set, now), Duration::from_hours(hours), "{setting}");
        };
        check(Value::Null, 3);
        check(json!({"key": "k"}), 3);
        check(json!({"value": "3h", "changedAt": "2026-01-01T00:00:00Z"}), 5);
        check(json!({"value": "3h", "changedAt": "2026-02-12T00:00:00Z"}), 7 * 24);
        check(json!({"changedAt": "2026-01-01T00:00:00Z"}), 3);
        check(json!({"value": "soon", "changedAt": "2026-01-01T00:00:00Z"}), 7 * 24 + 2);
        check(json!({"value": "3h", "changedAt": "soon"}), 7 * 24);
    }
}
