//! Warnings about tokens that expire soon: a log line a day for each, and gauges.

use crate::gateway::Gateway;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_jobs::{Job, JobSet, Round};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError, Token};
use lakeport_settings::SHARING_EXPIRY_WARNING;
use lakeport_types::TimestampMs;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How often to look for changed tokens or settings.
const POLL: Duration = Duration::from_secs(1);
/// How often to scan the tokens although nothing changed.
const RESCAN: Duration = Duration::from_secs(60);
/// After a scan the task pauses for this multiple of its duration, which bounds its share of a core.
const PAUSE_FACTOR: u32 = 100;
/// Tokens read at once.
const PAGE: usize = 256;
/// How often a token is logged.
const REMIND: Duration = Duration::from_secs(86_400);
/// Tokens logged in that time. The gauge counts all.
const LOGGED_MAX: usize = 1_000;

/// A token that is created to last no longer than this, such as that of `share doctor`, is meant to expire.
const TEMPORARY_TTL: Duration = Duration::from_mins(20);

/// Whether a token is within the warning period before its expiry, and no rotation has replaced it.
pub fn expires_soon(view: &ControlView, token: &Token, now: TimestampMs) -> bool {
    let is_near = |end: TimestampMs| {
        let period = SHARING_EXPIRY_WARNING.get(view);
        let is_temporary = end <= token.created.plus(TEMPORARY_TTL);
        now < end && !is_temporary && period.is_some_and(|period| end <= now.plus(period))
    };
    !token.is_replaced() && token.expires.is_some_and(is_near)
}

impl Gateway {
    /// Starts the job that warns about expiring tokens.
    pub fn watch_token_expiry(self: &Arc<Self>, jobs: &mut JobSet) {
        jobs.spawn("token-expiry", self, Self::scan_tokens);
    }

    async fn scan_tokens(self: Arc<Self>, job: Job) {
        let mut logged = HashSet::new();
        let mut logged_since = Instant::now();
        let mut scanned: Option<((u64, u64), Instant)> = None;
        let mut rest = Duration::ZERO;
        loop {
            job.round_after(POLL + std::mem::take(&mut rest), async {
                let view = self.metadata.control(Freshness::Confirmed).await?;
                let revisions = (view.sharing_revision(), view.settings_revision());
                if scanned.is_some_and(|(seen, at)| seen == revisions && at.elapsed() < RESCAN) {
                    return Ok(Round::Pending);
                }
                if logged_since.elapsed() >= REMIND {
                    (logged, logged_since) = (HashSet::new(), Instant::now());
                }
                scanned = Some((revisions, Instant::now()));
                let now = view.now(self.clock.wall());
                let mut known = std::mem::take(&mut logged);
                let task = tokio::task::spawn_blocking(move || {
                    let started = Instant::now();
                    (scan(&view, now, &mut known), known, started.elapsed())
                });
                Ok(match task.await {
                    Ok((result, known, took)) => {
                        (logged, rest) = (known, (took * PAUSE_FACTOR).min(RESCAN));
                        Round::of(result)
                    }
                    Err(panic) => Round::Failed(panic.into()),
                })
            })
            .await;
        }
    }
}

fn scan(view: &ControlView, now: TimestampMs, logged: &mut HashSet<Uuid>) -> Result<(), ReadError> {
    let mut expiring = 0_u32;
    let mut after = None;
    loop {
        let page = view.tokens(after, PAGE)?;
        for token in page.iter().filter(|token| expires_soon(view, token, now)) {
            expiring += 1;
            if logged.len() < LOGGED_MAX && logged.insert(token.id) {
                warn(view, token, now)?;
            }
        }
        match page.last() {
            Some(last) => after = Some(last.id),
            None => break,
        }
    }
    metrics::gauge!("lakeport_sharing_tokens_expiring").set(expiring);
    Ok(())
}

fn warn(view: &ControlView, token: &Token, now: TimestampMs) -> Result<(), ReadError> {
    let recipient = view.recipient(token.recipient)?.and_then(|r| r.name);
    let share = token.share.map(|id| view.share_by_id(id)).transpose()?;
    let share = share.flatten().map(|share| share.name);
    tracing::warn!(
        token_id = %token.id,
        recipient,
        share,
        hours_left = token.expires.map(|end| end.secs().saturating_sub(now.secs()) / 3_600),
        "{}",
        Warning::new(Advice::CredentialExpires, "a recipient's token expires soon: rotate or replace it")
    );
    Ok(())
}
