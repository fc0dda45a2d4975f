//! One bad object or bucket costs only itself: the run names it, does the rest, and does not end the migration.

use super::{Migration, status_of};
use lakeport_client::ClientError;
use std::fmt::Display;

/// When so many items in a row get no response, the fault is a store's. Each has been tried for half a minute.
const UNANSWERED_MAX: u32 = 64;

impl Migration {
    /// Names an item that is not carried over, unless it is skipped. A dry run fails for it too.
    pub(super) fn leave(&self, item: &str, why: impl Display) {
        if self.args.dry_run {
            self.report.block(item, why);
        } else if !self.report.skips(item) {
            self.report.difference(item, why);
        }
    }

    /// The outer error ends the run, since a store is unreachable, full or in use. The inner one is the item's own.
    pub(super) async fn isolate<T>(
        &self,
        result: Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, ClientError> {
        match result {
            Err(error)
                if status_of(&error) == Some(507)
                    || matches!(error.code(), "TargetInUse" | "TargetNotEmpty") =>
            {
                Err(error)
            }
            Err(error) if error.exit_code() == 3 => {
                self.n_unanswered.set(self.n_unanswered.get() + 1);
                if self.n_unanswered.get() > UNANSWERED_MAX {
                    return Err(error);
                }
                for s3 in [&self.source.s3, &self.target.s3] {
                    if Box::pin(s3.buckets(None)).await.is_err() {
                        self.n_unanswered.set(UNANSWERED_MAX);
                        return Err(error);
                    }
                }
                Ok(Err(error))
            }
            result => {
                self.n_unanswered.set(0);
                Ok(result)
            }
        }
    }

    /// Runs a step for a bucket. `None` if it fails, or an earlier one did: objects must not arrive without their settings.
    pub(super) async fn in_bucket<T>(
        &self,
        bucket: &str,
        doing: &str,
        step: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<Option<T>, ClientError> {
        let item = format!("bucket:{bucket}");
        if self.failed_buckets.borrow().contains(&item) {
            return Ok(None);
        }
        let result = self.isolate(Box::pin(step).await).await?;
        if let Err(error) = &result {
            self.leave(&item, format!("{doing} failed: {error} ({})", error.code()));
            self.failed_buckets.borrow_mut().insert(item);
        }
        Ok(result.ok())
    }
}
