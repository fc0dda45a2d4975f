//! Sinks: each has a job that follows the journal with a cursor, and retries until its destination takes the records.

mod file;
mod table;
mod webhook;

pub use table::TableAccess;

use crate::audit::Audit;
use crate::config::Config;
use crate::journal::Sink;
use async_trait::async_trait;
use lakeport_env::Backoff;
use lakeport_jobs::{Job, JobSet};
use std::time::Duration;
use tokio::time::sleep;

/// The shortest pause between two deliveries that wait for records, and the first after a failure.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const BACKOFF: Backoff = Backoff::doubling(PAUSE_MIN, Duration::from_secs(30));

/// When a sink is called again.
enum Next {
    /// More records are ready.
    Now,
    /// When there are new ones.
    OnRecords,
    After(Duration),
}

#[async_trait]
trait Deliver: Send + 'static {
    const SINK: Sink;

    /// Delivers one batch, and advances the cursor. The error is shown to operators, so it holds no secret.
    async fn deliver(&mut self, audit: &Audit, config: &Config) -> Result<Next, String>;
}

pub(crate) fn start(jobs: &mut JobSet, audit: &Audit, tables: TableAccess) {
    jobs.spawn("audit-sink-file", audit, |audit, job| {
        follow(audit, file::FileSink::default(), job)
    });
    jobs.spawn("audit-sink-webhook", audit, |audit, job| {
        follow(audit, webhook::WebhookSink::default(), job)
    });
    jobs.spawn("audit-sink-table", audit, move |audit, job| {
        follow(audit, table::TableSink::new(tables.clone()), job)
    });
}

async fn follow<D: Deliver>(audit: Audit, mut sink: D, job: Job) {
    let mut configs = audit.0.config.subscribe();
    let mut appended = audit.0.appended.subscribe();
    let mut n_failures = 0u32;
    loop {
        let config = configs.borrow_and_update().clone();
        appended.mark_unchanged();
        let Some(config) = config.filter(|_| audit.sinks().contains(&D::SINK)) else {
            audit.set_error(D::SINK, None);
            let _ = job.idle(configs.changed()).await;
            continue;
        };
        let mut next = None;
        job.round(async {
            let delivered = sink.deliver(&audit, &config).await;
            audit.set_error(D::SINK, delivered.as_ref().err().cloned());
            next = Some(delivered?);
            Ok(())
        })
        .await;
        let pause = BACKOFF.pause(n_failures);
        n_failures = if next.is_none() { n_failures + 1 } else { 0 };
        let wait = async {
            match next {
                None => sleep(pause).await,
                Some(Next::Now) => tokio::task::yield_now().await,
                Some(Next::OnRecords) => {
                    let _ = job.idle(appended.changed()).await;
                    // Each batch reads the end of a segment again.
                    sleep(PAUSE_MIN).await;
                }
                Some(Next::After(pause)) => job.idle(sleep(pause)).await,
            }
        };
        tokio::select! {
            () = wait => {}
            _ = configs.changed() => n_failures = 0,
        }
    }
}
