//! Changes to tables and views: judged against the catalog as it is, written down, and made by one
//! command to control state.
//!
//! The order is what keeps tables whole. First the new metadata files are durable, then the pointers move
//! to them, all in one entry and only from where they were when the change was judged. Who comes second
//! is judged again, here, so that clients see a conflict only when there is one. Files of a change that
//! was refused are deleted; those of a change whose outcome is unknown never are.

mod once;
mod propose;
mod refusal;

pub use once::OnceKey;
pub(crate) use once::{KeyedAnswers, answered};
pub use refusal::decide;
pub(crate) use refusal::preview;

use crate::api::{CatalogApi, Warehouse};
use crate::commit_locks::CommitLock;
use crate::error::{Error, Kind};
use crate::files::{NewFile, Written};
use crate::observe;
use async_trait::async_trait;
use lakeport_metadata::control::ControlView;
use lakeport_object::BucketHandle;
use lakeport_proto::control::{ChangeEntries, EntryChange, EntryRow};
use propose::Proposed;

/// How often a change is judged. Commits take locks, so that the second time is mostly the last. Where nodes can't
/// agree on locks they race, and with four at one table a commit in a hundred lost sixteen times in a row.
const ATTEMPTS_MAX: usize = 64;

/// Metadata files written at a time for one transaction.
const FILES_AT_ONCE: usize = 8;

/// A request that changes tables or views.
#[async_trait]
pub(crate) trait Request: Send + Sync {
    /// What is kept until the change is made.
    type Judged: Send;

    /// Says what is to be done, as the catalog is in this view. May be asked again, of a later one.
    async fn judge(&self, view: &ControlView) -> Result<Plan<Self::Judged>, Error>;

    /// The table lock that it holds, which is taken again after a lost race.
    fn commit_lock(&self) -> Option<&CommitLock> {
        None
    }
}

/// What a request comes to.
pub(crate) struct Plan<T> {
    /// Written before the pointers move.
    pub(crate) files: Vec<NewFile>,
    /// All or none. Empty when everything is as asked already.
    pub(crate) changes: Vec<EntryChange>,
    /// For the answer.
    pub(crate) judged: T,
}

/// How a change ended, when it did not fail.
pub(crate) enum Changed<T> {
    /// It was made now. The rows are as they are now; removed ones as they were.
    Now(T, Vec<EntryRow>),
    /// Nothing had to be done.
    Unchanged(T),
    /// An earlier try of the same request made it: these are the rows of then.
    Before(Vec<EntryRow>),
}

impl CatalogApi {
    /// Carries out a request.
    ///
    /// # Durability
    /// When `Ok`, the change is committed and its files are durable.
    ///
    /// # Errors
    /// A 4xx or [`Kind::NotNow`] when surely nothing was changed; else the outcome is unknown.
    pub(crate) async fn change<R: Request>(
        &self,
        warehouse: &Warehouse,
        principal: &str,
        once: Option<&OnceKey>,
        request: &R,
    ) -> Result<Changed<R::Judged>, Error> {
        let mut gone: Option<Error> = None;
        for _ in 0..ATTEMPTS_MAX {
            let view = self.view().await?;
            if let Some(answer) = answered(&view, warehouse.id, principal, once)? {
                observe::change("repeated");
                return once::entries_of(answer).map(Changed::Before);
            }
            let plan = match request.judge(&view).await {
                Ok(plan) => plan,
                // Others committed meanwhile, and have earlier files deleted. If the same file is missing again,
                // the pointer still leads to it: then it is lost.
                Err(error) if error.kind == Kind::Gone && gone.as_ref() != Some(&error) => {
                    gone = Some(error);
                    continue;
                }
                Err(error) => {
                    observe::change("refused");
                    return Err(error);
                }
            };
            if plan.changes.is_empty() {
                observe::change("unchanged");
                return Ok(Changed::Unchanged(plan.judged));
            }
            let bucket = self.bucket(warehouse).await?;
            let written = self.write_all(&bucket, plan.files, principal).await?;
            let command = ChangeEntries {
                warehouse_id: warehouse.row.warehouse_id.clone(),
                changes: plan.changes,
                once: once.map(|once| once.to_command(principal)),
            };
            match self.propose(warehouse, command).await {
                Proposed::Done(done) if done.repeated_request => {
                    // Found out only now: the other try was under way. Nothing leads to these files.
                    self.files.discard(&bucket, written, principal).await;
                    observe::change("repeated");
                    return Ok(Changed::Before(done.entries));
                }
                Proposed::Done(done) => {
                    observe::change("applied");
                    return Ok(Changed::Now(plan.judged, done.entries));
                }
                Proposed::Lost => {
                    self.files.discard(&bucket, written, principal).await;
                    observe::change("lost");
                    if let Some(commit_lock) = request.commit_lock() {
                        self.commit_locks.retake(commit_lock).await;
                    }
                }
                Proposed::Refused(error) => {
                    self.files.discard(&bucket, written, principal).await;
                    observe::change("refused");
                    return Err(error);
                }
                Proposed::Unknown(error) => {
                    observe::change("unknown");
                    return Err(error);
                }
            }
        }
        let message = "Cannot commit: too many concurrent commits. Refresh the table and try again";
        Err(Error::new(Kind::CommitFailed, message))
    }

    /// Writes all files or none.
    async fn write_all(
        &self,
        bucket: &BucketHandle,
        files: Vec<NewFile>,
        principal: &str,
    ) -> Result<Vec<Written>, Error> {
        let mut written = Vec::with_capacity(files.len());
        // Marks of arrivals, which alone are empty, come before what they say is the table's own.
        let (marks, files): (Vec<_>, Vec<_>) = files.into_iter().partition(|f| f.text.is_empty());
        let marks = marks.chunks(FILES_AT_ONCE);
        for files in marks.chain(files.chunks(FILES_AT_ONCE)) {
            let writes = files.iter().map(|f| self.files.write(bucket, f, principal));
            let mut failed = None;
            for done in futures::future::join_all(writes).await {
                match done {
                    Ok(file) => written.push(file),
                    Err(error) => failed = Some(error),
                }
            }
            if let Some(error) = failed {
                self.files.discard(bucket, written, principal).await;
                return Err(error);
            }
        }
        Ok(written)
    }
}
