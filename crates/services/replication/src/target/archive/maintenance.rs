//! What the control leader does in a copy between rounds: it releases expired versions, and seals the chunks that an
//! earlier release wrote in plaintext.

use super::chunks::CHUNK_BYTES;
use super::service::if_intact;
use super::{Archive, CHECKPOINT};
use crate::error::Result;
use crate::node::run_all;
use crate::versions::ITEMS_AT_ONCE;
use crate::wire::{Conversion, CopyWindow};
use futures::FutureExt;
use lakeport_admin_api::CopyStatus;
use lakeport_backup::print_time;
use lakeport_metadata::control::ControlView;
use lakeport_types::TimestampMs;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

const CONVERSION: &str = "encryption";
/// How often a copy that changes is examined, and a failed step is repeated. An idle one costs no requests.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// How long a node of 0.3.0 goes on writing plaintext after the head is marked as encrypted.
const PLAINTEXT_WRITES_END: Duration = Duration::from_secs(2);
/// A step may take as long as the round before it, so that it keeps up with the deletes, but no longer than this.
const STEP_MAX: Duration = Duration::from_secs(30);
/// The conversion passes this many chunks that fail, and retries them with each page. More are a fault of the service.
const FAILED_MAX: usize = ITEMS_AT_ONCE;

#[derive(Default)]
pub(super) struct Maintenance {
    error: Option<String>,
    window_ms: Option<u64>,
    window: Option<CopyWindow>,
    oldest_ms: Option<u64>,
    conversion: Conversion,
    /// Chunks that the conversion has passed and must retry. Its stored position stays before them.
    failed: Vec<String>,
    /// Set while chunks are left to convert.
    convert_at: Option<Instant>,
    checked: Option<Instant>,
    ended: Option<Instant>,
}

/// What was removed until then has expired. Nothing does while the clock is in doubt.
fn expired_through(view: &ControlView, window_ms: u64) -> u64 {
    let now = view.clock().now_for_age(Duration::from_millis(window_ms));
    now.map_or(0, |now| now.0.saturating_sub(window_ms))
}

impl Archive {
    /// Its failures are in the status, and don't hold up the rounds.
    pub(super) async fn maintain_copy(&self) -> Result<CopyStatus> {
        let view = self.view().await?;
        let mut state = self.maintenance.lock().await;
        let window_ms = super::window_of(&view)?;
        let through_ms = expired_through(&view, window_ms);
        let now = Instant::now();
        let may_check = state.checked.is_none_or(|at| now >= at + CHECK_EVERY);
        let is_due = match state.error {
            Some(_) => may_check,
            None => {
                state.window_ms != Some(window_ms)
                    || state.oldest_ms.is_some_and(|oldest| oldest <= through_ms)
                    || state.convert_at.is_some_and(|at| at <= now)
                    || may_check && self.has_changed.swap(false, Ordering::Relaxed)
            }
        };
        if is_due {
            let allowed = state.ended.map_or(Duration::ZERO, |at| now - at).min(STEP_MAX);
            let step = async {
                self.begin_change().await?;
                let expired = self.expire(&mut state, window_ms, through_ms, allowed).await;
                expired.and(self.convert(&mut state, allowed).await)
            };
            let error = step.boxed().await.err();
            state.error = error.map(|error| error.to_string());
            (state.window_ms, state.checked) = (Some(window_ms), Some(Instant::now()));
        }
        state.ended = Some(Instant::now());
        let time = |ms| print_time(TimestampMs(ms));
        let window = state.window.filter(|window| window.complete_from_ms != u64::MAX);
        Ok(CopyStatus {
            encrypts: true,
            has_plaintext: !state.conversion.is_done,
            window_seconds: window_ms / 1_000,
            kept_since: window.map(|window| time(window.complete_from_ms.max(through_ms))),
            gave_way_at: window.map(|w| w.gave_way_ms).filter(|ms| *ms > through_ms).map(time),
            error: state.error.clone(),
        })
    }

    async fn expire(
        &self,
        state: &mut Maintenance,
        window_ms: u64,
        through_ms: u64,
        allowed: Duration,
    ) -> Result<()> {
        let _alone = self.releasing.lock().await;
        let began = Instant::now();
        loop {
            let entries = self.oldest_entries().await?;
            let n_due = entries.partition_point(|entry| entry.removed_ms <= through_ms);
            self.release_all(&entries[..n_due], 0).await?;
            state.oldest_ms = entries.get(n_due).or(entries.last()).map(|entry| entry.removed_ms);
            if n_due == 0 || n_due < entries.len() || began.elapsed() >= allowed {
                break;
            }
        }
        self.flush_window().await?;
        let mut window = self.window().await?;
        if (window_ms == 0) != (window.complete_from_ms == u64::MAX) {
            window.complete_from_ms = if window_ms == 0 { u64::MAX } else { self.now_ms() };
            self.save_window(window).await?;
        }
        state.window = Some(self.unsaved_window.lock().unwrap_or(window));
        Ok(())
    }

    async fn convert(&self, state: &mut Maintenance, allowed: Duration) -> Result<()> {
        if state.conversion.is_done {
            return Ok(());
        }
        if state.convert_at.is_none() {
            state.conversion = if_intact(self.read(CONVERSION).await)?.unwrap_or_default();
            // By then every transfer in progress knows of the change. A new copy has none.
            let is_new = if_intact(self.get(CHECKPOINT).await)?.is_none();
            let pause = if is_new { Duration::ZERO } else { PLAINTEXT_WRITES_END };
            state.convert_at = (!state.conversion.is_done).then(|| Instant::now() + pause);
        }
        let began = Instant::now();
        while state.convert_at.is_some_and(|at| at <= Instant::now()) {
            let start = Instant::now();
            let chunks = self.chunks_after(&state.conversion.after).await?;
            self.encrypt_page(&chunks, &mut state.failed).await?;
            let after = chunks.last().map(|(name, _)| name.clone());
            let next = Conversion { is_done: after.is_none(), after: after.unwrap_or_default() };
            if state.failed.is_empty() {
                self.write(CONVERSION, &next).await?;
            }
            let bytes: u64 = chunks.iter().map(|(_, size)| size).sum();
            let pause =
                Duration::from_millis((bytes * 1_000).checked_div(self.bandwidth).unwrap_or(0));
            (state.convert_at, state.conversion) = ((!next.is_done).then(|| start + pause), next);
            if began.elapsed() >= allowed {
                break;
            }
        }
        Ok(())
    }

    /// Encrypts a page and the chunks that failed before. The last page is empty, and fails while any of those do.
    async fn encrypt_page(&self, page: &[(String, u64)], failed: &mut Vec<String>) -> Result<()> {
        let mut names = failed.clone();
        names.extend(page.iter().map(|(name, _)| name.clone()));
        let work = names.iter().map(|name| self.encrypt(name).map(Ok).boxed()).collect();
        let results = run_all(ITEMS_AT_ONCE, work).await?;
        let mut left = Vec::new();
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(()) => {}
                Err(error) if page.is_empty() || left.len() == FAILED_MAX => return Err(error),
                Err(_) => left.push(name),
            }
        }
        *failed = left;
        Ok(())
    }

    /// The next chunks to convert: with a bandwidth limit, about a second's worth.
    async fn chunks_after(&self, after: &str) -> Result<Vec<(String, u64)>> {
        let mut chunks = Vec::new();
        for folder in ["bodies", "retained"] {
            let is_within = after.starts_with(folder);
            if chunks.is_empty() && (is_within || after < folder) {
                let after = if is_within { after } else { "" };
                chunks = self.list_sizes(folder, "", after, super::PAGE).await?;
            }
        }
        let most = (ITEMS_AT_ONCE * CHUNK_BYTES / 2) as u64;
        let mut left = if self.bandwidth == 0 { most } else { most.min(self.bandwidth) };
        chunks.retain(|(_, size)| {
            let fits = left > 0;
            left = left.saturating_sub(*size);
            fits
        });
        Ok(chunks)
    }

    async fn encrypt(&self, name: &str) -> Result<()> {
        let sealer = self.codec().sealer_of(name);
        match self.get(name).await? {
            Some(bytes) if sealer.open(name, &bytes).is_err() => {
                self.put(name, sealer.seal(name, &bytes).into()).await
            }
            _ => Ok(()),
        }
    }
}
