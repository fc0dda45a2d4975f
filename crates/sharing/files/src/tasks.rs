//! Runs the work on a source file in a worker process. The node itself opens none of a writer's Parquet files.
//!
//! An [`Operation`] is blocking code on a [`Located`] file. Its task carries the file and names the plan (`plan/recipe`).

use crate::context::{Context, Found};
use crate::decision::{ConfirmCondition, ConfirmPartition};
use crate::file_plan::FindAbsentColumns;
use crate::flaws::FindFlaws;
use crate::job::Job;
use crate::located::{CheckPlain, Located};
use crate::output::Selection;
use crate::patched::WriteRowGroups;
use crate::plan::{Plan, PlanId};
use crate::rewrite::Rewrite;
use crate::sample::{ReadRows, Sample};
use crate::screen::{FindLocalTimes, FindTrim};
use crate::source_file::SourceFile;
use crate::spliced::{CheckSplice, LayOutSplice};
use crate::split::Pass;
use crate::unchanged::DigestRows;
use bytes::Bytes;
use lakeport_iceberg_format::DeletedRows;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::{Cancel, Files};
use lakeport_table_read::worker::{Blob, Handler, Host, Message, Running, Task};
use lakeport_table_read::{Error, TableReader};
use lakeport_table_write::StoredFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The tasks that a worker process runs for shares.
pub const TASKS: &[Handler] = &[
    handler::<CheckPlain>(),
    handler::<CheckSplice>(),
    handler::<ConfirmCondition>(),
    handler::<ConfirmPartition>(),
    handler::<DigestRows>(),
    handler::<FindAbsentColumns>(),
    handler::<FindLocalTimes>(),
    handler::<FindTrim>(),
    handler::<LayOutSplice>(),
    handler::<ReadRows>(),
    handler::<Rewrite>(),
    handler::<Sample>(),
    handler::<WriteRowGroups>(),
    Handler::of::<FindFlaws>(),
    Handler::of::<Pass>(),
];

/// Bytes of a generated file that are sent to the node at a time.
const PIECE_BYTES: usize = 1 << 20;

const fn handler<O: Operation>() -> Handler {
    Handler::of::<OnFile<O>>()
}

/// Work on one source file under a plan. Each operation must be in [`TASKS`].
pub(crate) trait Operation: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The [`Task::NAME`].
    const NAME: &'static str;

    /// The result, whose size must be bounded: the node holds it.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Runs in the worker, and blocks.
    fn run(
        self,
        source: &Located<'_>,
        selection: &Selection,
        host: &Host,
    ) -> Result<Self::Output, Error>;
}

/// The head of a message from a worker.
#[derive(Serialize, Deserialize)]
pub(crate) enum Note {
    /// Asks for the recipe of the plan at this position among the task's.
    Recipe(usize),
    /// The body has the next bytes of a generated file.
    Piece,
    /// Asks for more memory for a pass. The reply is the number of bytes granted.
    Memory,
    /// Ends a copy of a pass. The reply is the number of its bytes.
    CopyEnd { stats: String },
}

/// Returns the writer through which a worker sends a generated file to the node.
pub(crate) fn pipe(host: &Host) -> impl Write + Send {
    BufWriter::with_capacity(PIECE_BYTES, host.writer(Note::Piece))
}

/// A source file with its plan, as a task carries it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) plan: PlanId,
    file: SourceFile,
    key: String,
    size: u64,
    deleted: Option<Blob>,
    only: Option<Blob>,
}

/// An [`Input`] in the worker.
pub(crate) struct Opened {
    plan: Arc<Plan>,
    file: SourceFile,
    object: StoredFile,
    pub(crate) selection: Selection,
}

impl Input {
    pub(crate) fn new(
        plan: &Plan,
        file: SourceFile,
        object: StoredFile,
        selection: &Selection,
    ) -> Result<Self, Error> {
        let encode = |rows: &DeletedRows| Blob(rows.to_blob().into());
        Ok(Self {
            plan: plan.id()?,
            file,
            key: object.key,
            size: object.size,
            deleted: (!selection.deleted.is_empty()).then(|| encode(&selection.deleted)),
            only: selection.only.as_ref().map(encode),
        })
    }

    /// Returns the size of its deletion vectors.
    pub(crate) fn vector_bytes(&self) -> usize {
        self.deleted.iter().chain(&self.only).map(|vector| vector.0.len()).sum()
    }

    /// Gets the plan and decodes the vectors, in the worker. `position` is that of the input among the task's.
    pub(crate) fn open(self, position: usize, host: &Host) -> Result<Opened, Error> {
        let decode = |vector: Blob| DeletedRows::from_blob(&vector.0).map_err(internal);
        Ok(Opened {
            plan: Plan::in_worker(&self.plan, position, host)?,
            file: self.file,
            object: StoredFile { key: self.key, size: self.size },
            selection: Selection {
                deleted: self.deleted.map(decode).transpose()?.unwrap_or_default(),
                only: self.only.map(decode).transpose()?,
            },
        })
    }
}

impl Opened {
    pub(crate) fn located(&self, host: &Host) -> Located<'_> {
        Located {
            plan: &self.plan,
            file: &self.file,
            files: host.files().clone(),
            object: self.object.clone(),
            rows: None,
        }
    }
}

/// The task of an operation.
#[derive(Serialize, Deserialize)]
struct OnFile<O> {
    input: Input,
    operation: O,
}

impl<O: Operation> Task for OnFile<O> {
    const NAME: &'static str = O::NAME;
    type Output = O::Output;

    fn variant(&self) -> String {
        self.input.plan.outcome.clone()
    }

    fn run(self, host: &Host) -> Result<O::Output, Error> {
        let opened = self.input.open(0, host)?;
        self.operation.run(&opened.located(host), &opened.selection, host)
    }
}

/// Returns the next message of a task that is not a request for one of its `plans`; `None` at its end. Blocks.
pub(crate) fn receive<T: Task>(
    task: &mut Running<T>,
    plans: &[&Plan],
) -> Result<Option<Message>, Error> {
    while let Some(message) = task.receive()? {
        let Ok(Note::Recipe(position)) = message.head() else {
            return Ok(Some(message));
        };
        let plan = plans.get(position).ok_or_else(|| internal("a task has no such plan"))?;
        plan.send_recipe(task)?;
    }
    Ok(None)
}

/// An operation that the node is about to start. The caller holds the permit for it.
pub(crate) struct Work<O> {
    reader: Arc<TableReader>,
    /// Reads only the object that was looked up, and never one that has replaced it.
    files: Files,
    plan: Arc<Plan>,
    file: SourceFile,
    object: StoredFile,
    selection: Arc<Selection>,
    operation: O,
}

impl<O: Operation> Work<O> {
    /// Runs an operation that sends no messages.
    pub(crate) async fn run(self, deadline: Duration) -> Result<O::Output, Error> {
        let reader = Arc::clone(&self.reader);
        let refuse = |_| Err(internal("a task has sent an unexpected message"));
        reader.run_blocking(deadline, move |cancel: &Cancel| self.serve(cancel, refuse)).await
    }

    /// Runs an operation that writes to a [`pipe`], and passes its bytes to `sink`. Fails with [`Error::Cancelled`] if that is closed.
    pub(crate) async fn stream(
        self,
        deadline: Duration,
        sink: mpsc::Sender<Bytes>,
    ) -> Result<O::Output, Error> {
        let reader = Arc::clone(&self.reader);
        let forward =
            move |piece: Message| sink.blocking_send(piece.body).map_err(|_| Error::Cancelled);
        reader.run_blocking(deadline, move |cancel: &Cancel| self.serve(cancel, forward)).await
    }

    /// Runs the operation and passes its messages to `each`, whose first error stops it. Blocks.
    pub(crate) fn serve(
        self,
        cancel: &Cancel,
        mut each: impl FnMut(Message) -> Result<(), Error>,
    ) -> Result<O::Output, Error> {
        let input = Input::new(&self.plan, self.file, self.object, &self.selection)?;
        let task = OnFile { input, operation: self.operation };
        let mut task = self.files.until(cancel).start(&task)?;
        while let Some(message) = receive(&mut task, &[&self.plan])? {
            each(message)?;
        }
        task.finish()
    }
}

impl Job {
    /// Prepares an operation on the job's source.
    pub(crate) fn on_file<O: Operation>(&self, operation: O) -> Work<O> {
        Work {
            reader: Arc::clone(&self.context.reader),
            files: self.context.files_of(&self.bucket, self.identity),
            plan: Arc::clone(&self.plan),
            file: self.file.clone(),
            object: self.object.clone(),
            selection: Arc::clone(&self.selection),
            operation,
        }
    }
}

impl Context {
    /// Runs an operation that reads little of a file, with a permit for a footer. It sees deleted rows too.
    pub(crate) async fn examine<O: Operation>(
        &self,
        plan: &Arc<Plan>,
        file: &SourceFile,
        found: &Found,
        deadline: Duration,
        operation: O,
    ) -> Result<O::Output, Error> {
        let _permit = self.resources.permits.footer().await;
        let work = Work {
            reader: Arc::clone(&self.reader),
            files: self.files_of(&found.bucket, found.identity),
            plan: Arc::clone(plan),
            file: file.clone(),
            object: found.object.clone(),
            selection: Arc::default(),
            operation,
        };
        work.run(deadline).await
    }
}
