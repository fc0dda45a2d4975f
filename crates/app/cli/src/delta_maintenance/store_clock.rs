//! The time by which a command on this machine lets files expire.
//!
//! Signatures tie this machine's clock to the store's only within 15 minutes. So vacuum takes the
//! earlier of this machine's time and the store's: the cluster time if the user may read it, and
//! otherwise the `Date` of a response.

use crate::api::HealthResponse;
use crate::store::{Ask, Service, Store};
use crate::{ClientError, Context};
use bytes::Bytes;
use chrono::DateTime;
use lakeport_admin_api::GET_CLOCK;
use lakeport_env::{Clock, SystemClock};
use lakeport_table_write::GuardedClock;
use lakeport_types::TimestampMs;
use reqwest::Method;
use reqwest::header::DATE;
use std::time::Duration;

/// Needs no permission. Any other response to it has a date too.
const LIVE_PATH: &str = "/_lakeport/health/live";
/// How far this machine's clock can be ahead of a store that accepts its signatures.
const SIGNATURE_SKEW_MS: u64 = 15 * 60 * 1_000;
/// The store rounds its time down to this.
const RESOLUTION: Duration = Duration::from_secs(1);
/// A shorter retention would be noticeably lengthened by that rounding.
const SHORT_RETENTION: Duration = Duration::from_mins(1);

/// This machine's clock, and a guarded time that is later neither than its time at the start, nor
/// than the store's.
pub(super) struct StoreClock {
    /// Its monotonic time counts from the store's response.
    local: SystemClock,
    started: TimestampMs,
    store_time: TimestampMs,
}

impl StoreClock {
    /// For work that deletes no file, and needs no time from the store.
    pub(super) fn local() -> Self {
        let local = SystemClock::new();
        let now = local.wall();
        Self { local, started: now, store_time: now }
    }

    pub(super) async fn read(
        alias: &str,
        store: &Store,
        context: &Context,
    ) -> Result<Self, ClientError> {
        let reported = match context.api(alias)?.get(&GET_CLOCK, []).await {
            Ok(clock) => {
                let parse = |text: &str| DateTime::parse_from_rfc3339(text).ok();
                parse(&clock.cluster_time).min(parse(&clock.node_time))
            }
            // A user without the permission, or another S3 server.
            Err(ClientError::Foreign { .. } | ClientError::Refused { .. }) => {
                let date = response_date(store).await?;
                date.and_then(|date| DateTime::parse_from_rfc2822(&date).ok())
            }
            Err(error) => return Err(error),
        };
        let reported_ms = reported.and_then(|time| u64::try_from(time.timestamp_millis()).ok());
        let clock = Self::local();
        let earliest_ms = clock.started.0.saturating_sub(SIGNATURE_SKEW_MS);
        Ok(Self { store_time: TimestampMs(reported_ms.unwrap_or(earliest_ms)), ..clock })
    }

    /// Lets the store's rounded time catch up with the start, if that matters for this retention.
    pub(super) async fn wait_out_rounding(&self, retention: Duration) {
        if retention < SHORT_RETENTION {
            let behind = Duration::from_millis(self.started.0.saturating_sub(self.store_time.0));
            tokio::time::sleep(behind.min(RESOLUTION)).await;
        }
    }
}

impl Clock for StoreClock {
    fn wall(&self) -> TimestampMs {
        self.local.wall()
    }

    fn monotonic(&self) -> Duration {
        self.local.monotonic()
    }
}

impl GuardedClock for StoreClock {
    fn guarded_time(&self) -> Result<TimestampMs, String> {
        Ok(self.store_time.plus(self.monotonic()).min(self.started))
    }
}

async fn response_date(store: &Store) -> Result<Option<String>, ClientError> {
    let ask = Ask {
        method: &Method::GET,
        path: LIVE_PATH,
        service: Service::S3,
        query: &[],
        headers: &[],
        is_repeatable: true,
        body: Bytes::new(),
    };
    let response = store.send(ask).await?;
    let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
    Ok(date.map(str::to_owned))
}

/// Refuses while the store doubts its clock. Signatures tie this machine's clock to that one.
pub(super) async fn check_not_paused(alias: &str, context: &Context) -> Result<(), ClientError> {
    match context.api(alias)?.health(false).await {
        Ok(HealthResponse::Cluster(health)) if health.clock_paused => {
            let message =
                "the store's clock is in doubt, so maintenance is paused: nothing was changed";
            let remedy = format!("see `lakeport admin clock status {alias}`");
            Err(ClientError::refused(412, "WrongState", message).with_remedy(&remedy))
        }
        // Another S3 server, or a proxy that does not forward the route.
        Ok(_) | Err(ClientError::Foreign { .. } | ClientError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earlier_of_both_clocks_counts() {
        let started = TimestampMs(1_000_000_000);
        let guarded = |store_ms| {
            let clock =
                StoreClock { started, store_time: TimestampMs(store_ms), ..StoreClock::local() };
            clock.guarded_time().unwrap()
        };
        assert_eq!(guarded(2_000_000_000), started);
        assert!((600_000..660_000).contains(&guarded(600_000).0));
    }
}
