//! Runs the work on a source file in a worker process. The node itself opens none of a writer's Parquet files.
//!
//! An [`Operation`] is blocking code on a [`Located`] file. Its task carries the file and names the plan (`plan/recipe`).

use crate::located::Located;
use crate::note::Note;
use crate::plan::{Plan, PlanId};
use crate::selection::Selection;
use crate::source_file::SourceFile;
use bytes::Bytes;
use lakeport_iceberg_format::DeletedRows;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::{Cancel, Files};
use lakeport_table_read::worker::{Blob, Handler, Host, Message, Running, Task};
use lakeport_table_read::{Error, TableReader};
use lakeport_table_write::StoredFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

pub(crate) const fn handler<O: Operation>() -> Handler {
    Handler::of::<OnFile<O>>()
}

/// Work on one source file under a plan. Each operation must be in [`crate::TASKS`].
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
    pub(crate) reader: Arc<TableReader>,
    /// Reads only the object that was looked up, and never one that has replaced it.
    pub(crate) files: Files,
    pub(crate) plan: Arc<Plan>,
    pub(crate) file: SourceFile,
    pub(crate) object: StoredFile,
    pub(crate) selection: Arc<Selection>,
    pub(crate) operation: O,
}

impl<O: Operation> Work<O> {
    /// Runs an operation that sends no messages.
    pub(crate) async fn run(self, deadline: Duration) -> Result<O::Output, Error> {
        let reader = Arc::clone(&self.reader);
        let refuse = |_| Err(internal("a task has sent an unexpected message"));
        reader.run_blocking(deadline, move |cancel: &Cancel| self.serve(cancel, refuse)).await
    }

    /// Runs an operation that writes to a [`crate::note::pipe`], and passes its bytes to `sink`. Fails with [`Error::Cancelled`] if that is closed.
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
