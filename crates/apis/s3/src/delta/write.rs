//! Decides whether one request may write a commit.

use super::actions::{Actions, Parser};
use super::logs::{DeltaLogs, Log, read_actions};
use crate::api::Operations;
use crate::content::{Content, ContentHasher};
use crate::convert::names;
use crate::error::{custom, from_engine};
use futures::{StreamExt, TryStreamExt};
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::TableSource;
use lakeport_object::{
    BodyError, BodyStream, BucketHandle, Committed, CompleteUpload, Error, GetAnswer, GetRequest,
    ObjectInfo, ObjectMeta, PartsProblem, Precondition,
};
use lakeport_s3_format::import::MIRROR_MARK;
use lakeport_settings::DELTA_COMMIT_GUARD;
use lakeport_table_read::{TableRef, commit_path};
use lakeport_types::ErrorClass;
use parking_lot::Mutex;
use s3s::{S3Error, S3ErrorCode, S3Result};
use std::sync::Arc;
use std::time::Duration;

/// How a request may treat the version that it writes.
enum Mode {
    /// `If-None-Match: *`, which only a table's writers send.
    Create,
    /// The request may replace a stored commit once that is older than `guard`.
    Guarded { guard: Duration },
    /// The request names the ETag that it replaces, or the guard is off.
    Replace,
}

/// A request that writes a commit.
///
/// Its `admit` methods return `false` if the write must fail as one whose key is taken: it would replace a young commit, or change
/// nothing.
pub(crate) struct CommitWrite {
    logs: Arc<DeltaLogs>,
    gateway: Arc<Gateway>,
    log: Log,
    version: u64,
    /// Whether readers can address the table. They can't if its folder begins or ends with a slash.
    is_table: bool,
    mode: Mode,
    /// The commit at the start of the request. [`Mode::Create`] does not look it up.
    stored: Option<ObjectInfo>,
    /// The actions of the new commit, once it is admitted.
    actions: Mutex<Option<Actions>>,
    /// The result of admitting a streamed body.
    verdict: Mutex<Option<S3Result<bool>>>,
}

impl CommitWrite {
    /// `folder` is that of the table, with its slash, and `own` has the client's conditions.
    pub(crate) async fn new(
        api: &Operations,
        bucket: &BucketHandle,
        folder: &str,
        version: u64,
        own: &Precondition,
    ) -> S3Result<Arc<Self>> {
        let mut mode = Mode::Create;
        let mut stored = None;
        if !own.if_none_match_any {
            let view = api.gateway.metadata().control(Freshness::Confirmed).await;
            let guard = view.map(|view| DELTA_COMMIT_GUARD.get(&view));
            let guard = guard.map_err(|error| from_engine(error.into()))?;
            let guard = guard.filter(|_| own.if_match.is_empty());
            mode = guard.map_or(Mode::Replace, |guard| Mode::Guarded { guard });
            let key = names::key(&format!("{folder}{}", commit_path(version)))?;
            stored = match api.engine.head(&GetRequest::new(bucket, key)).await {
                Err(Error::NoSuchKey { .. }) => None,
                found => Some(found.map_err(from_engine)?.info),
            };
        }
        let table = TableRef::new(bucket.name.as_str(), folder);
        Ok(Arc::new(Self {
            logs: Arc::clone(&api.delta_logs),
            gateway: Arc::clone(&api.gateway),
            is_table: !folder.starts_with('/') && !folder.ends_with("//"),
            log: Log { bucket: bucket.clone(), table },
            version,
            mode,
            stored,
            actions: Mutex::default(),
            verdict: Mutex::default(),
        }))
    }

    /// Makes the write keep the time of equal bytes, and fail if another write of this version comes between.
    pub(crate) fn restrict(&self, precondition: &mut Precondition) {
        precondition.keeps_time = true;
        match (&self.mode, &self.stored) {
            (Mode::Guarded { .. }, None) => precondition.if_none_match_any = true,
            (Mode::Guarded { .. }, Some(stored)) => {
                precondition.if_match = vec![stored.etag.clone()];
                precondition.if_match_any = false;
            }
            (Mode::Create | Mode::Replace, _) => {}
        }
    }

    /// Whether the version existed at the start of a request that may replace it.
    pub(crate) fn was_stored(&self) -> bool {
        self.stored.is_some()
    }

    /// Passes the body of a PUT on, and ends it with an error unless it is admitted. [`Self::body_verdict`] then has the reason.
    pub(crate) fn admit_body(
        self: &Arc<Self>,
        body: BodyStream,
        hasher: ContentHasher,
        meta: ObjectMeta,
    ) -> BodyStream {
        let parser = Parser::new(&self.log.table);
        let upload = Upload { write: Arc::clone(self), body, parser, hasher, meta };
        futures::stream::try_unfold(Box::new(upload), Upload::next).boxed()
    }

    pub(crate) fn body_verdict(&self) -> S3Result<bool> {
        self.verdict.lock().take().unwrap_or(Ok(true))
    }

    /// Admits a copy of `source`, which gets `meta` if that is known.
    pub(crate) async fn admit_copy(
        &self,
        source: GetAnswer,
        meta: Option<&ObjectMeta>,
    ) -> S3Result<bool> {
        let mut actions = Actions::default();
        if self.stored.is_none() {
            actions = read_actions(&self.log.table, source.body).await.map_err(from_engine)?;
        }
        self.admit(&Content::of(&source.info), meta, actions).await
    }

    /// Reads the parts of an upload, for [`Self::admit_upload`].
    pub(crate) async fn read_upload(
        &self,
        request: &CompleteUpload<'_>,
    ) -> Result<UploadedCommit, Error> {
        if !request.parts.is_sorted_by(|one, next| one.number < next.number) {
            return Err(Error::Parts(PartsProblem::Order));
        }
        let engine = &self.logs.engine;
        let mut content = Content::of_parts(&request.parts);
        let Some(meta) = engine.upload_meta(request).await? else {
            return Ok(UploadedCommit { content, meta: None, actions: Actions::default() });
        };
        let hasher = ContentHasher::new();
        let mut parser = Parser::new(&self.log.table);
        for part in &request.parts {
            let Some(mut body) = engine.read_part(request, part.number).await? else { continue };
            while let Some(bytes) = body.try_next().await? {
                hasher.update(&bytes);
                parser.feed(&bytes);
            }
        }
        content.checksum = hasher.content().checksum;
        Ok(UploadedCommit { content, meta: Some(meta), actions: parser.finish() })
    }

    pub(crate) async fn admit_upload(&self, upload: &mut UploadedCommit) -> S3Result<bool> {
        let actions = std::mem::take(&mut upload.actions);
        self.admit(&upload.content, upload.meta.as_ref(), actions).await
    }

    /// Whether writing the bytes of `stored` again, with `meta`, is a repeat that changes nothing.
    pub(crate) async fn is_repeat(
        &self,
        stored: &ObjectInfo,
        meta: Option<&ObjectMeta>,
    ) -> S3Result<bool> {
        match (&self.mode, meta) {
            (Mode::Create, _) => Ok(true),
            (_, None) => Ok(false),
            (_, Some(meta)) => {
                self.logs.engine.has_meta(&self.log.bucket, stored, meta).await.map_err(from_engine)
            }
        }
    }

    /// Adds the stored commit to the table's index.
    pub(crate) async fn record(&self, done: &Committed) {
        let actions = self.actions.lock().take();
        if let Some(actions) = actions {
            self.logs.record(&self.log, self.version, done.commit_order, &actions).await;
        }
    }

    async fn admit(
        &self,
        content: &Content,
        meta: Option<&ObjectMeta>,
        actions: Actions,
    ) -> S3Result<bool> {
        if let Some(stored) = &self.stored {
            if content.is_that_of(stored) {
                return Ok(!self.is_repeat(stored, meta).await?);
            }
            let age_ms = self.gateway.clock().wall().0.saturating_sub(stored.modified.0);
            let age = Duration::from_millis(age_ms);
            return Ok(!matches!(self.mode, Mode::Guarded { guard } if age <= guard));
        }
        // A mirror repeats a history that another store has accepted, and could never get past a refusal.
        let is_mark = |name: &str| MIRROR_MARK.strip_prefix("x-amz-meta-") == Some(name);
        let is_mirrored =
            meta.is_some_and(|meta| meta.user_metadata.iter().any(|(name, _)| is_mark(name)));
        if self.is_table && !is_mirrored {
            self.check_removals(&actions).await?;
            *self.actions.lock() = Some(actions);
        }
        Ok(true)
    }

    async fn check_removals(&self, actions: &Actions) -> S3Result<()> {
        let conflicts = self.logs.conflicts(&self.log, self.version, actions).await?;
        if conflicts.files.is_empty() {
            return Ok(());
        }
        // Without a condition this may be a tool that copies a damaged table, which must be possible.
        let is_writer = matches!(self.mode, Mode::Create);
        let is_guarded = conflicts.is_maintained && matches!(self.mode, Mode::Guarded { .. });
        if !(is_writer || is_guarded || self.is_shared().await?) {
            return Ok(());
        }
        match Box::pin(self.logs.confirm(&self.log, self.version, conflicts.files)).await? {
            Some(since) => Err(refusal_of_removal(since, is_writer)),
            None => Ok(()),
        }
    }

    /// Looks through all shares. Only a commit with a conflict pays for that.
    async fn is_shared(&self) -> S3Result<bool> {
        let view = self.gateway.metadata().control(Freshness::Linearizable).await;
        let view = view.map_err(|error| from_engine(error.into()))?;
        let table = &self.log.table;
        let mut is_shared = false;
        let read = view.for_each_shared_table(|_, shared| {
            is_shared |= matches!(&shared.source, TableSource::Delta { bucket, location, .. }
                if *bucket == table.bucket && *location == table.prefix);
        });
        read.map_err(|error| from_engine(Error::Internal { what: error.to_string() }))?;
        Ok(is_shared)
    }
}

/// The future object of a multipart upload.
pub(crate) struct UploadedCommit {
    pub(crate) content: Content,
    /// `None` with SSE-C, where the parts can't be read either.
    pub(crate) meta: Option<ObjectMeta>,
    actions: Actions,
}

/// The body of a PUT as it passes.
struct Upload {
    write: Arc<CommitWrite>,
    body: BodyStream,
    parser: Parser,
    hasher: ContentHasher,
    meta: ObjectMeta,
}

impl Upload {
    async fn next(mut self: Box<Self>) -> Result<Option<(bytes::Bytes, Box<Self>)>, BodyError> {
        if let Some(bytes) = self.body.try_next().await? {
            self.parser.feed(&bytes);
            return Ok(Some((bytes, self)));
        }
        let Self { write, parser, hasher, meta, .. } = *self;
        let verdict = write.admit(&hasher.content(), Some(&meta), parser.finish()).await;
        if matches!(verdict, Ok(true)) {
            return Ok(None);
        }
        *write.verdict.lock() = Some(verdict);
        let what = "the commit was not admitted".to_owned();
        Err(BodyError::Source { what, class: ErrorClass::PreconditionFailed })
    }
}

pub(crate) fn refusal_of_overwrite() -> S3Error {
    S3Error::with_message(
        S3ErrorCode::PreconditionFailed,
        "Another writer has just committed this version of the Delta table: repeat the transaction. To replace the commit on \
         purpose, delete it first, or run: lakeport admin config set ALIAS s3.delta_commit_guard off",
    )
}

/// The status is 400, at which writers stop and show the message. They take 409 and 412 for a lost race, and send the same
/// actions again.
fn refusal_of_removal(since: u64, is_writer: bool) -> S3Error {
    metrics::counter!("lakeport_s3_delta_conflicts_total").increment(1);
    let mut message = format!(
        "This commit removes a file that the Delta table has not had since version {since}, so it would duplicate rows or keep \
         deleted ones. Nothing was changed. Load the table again and repeat the operation."
    );
    if !is_writer {
        message += " To copy a table with this history, choose a folder that is not shared, and first run: \
                    lakeport admin config set ALIAS s3.delta_commit_guard off";
    }
    custom("DeltaCommitConflict", 400, message)
}
