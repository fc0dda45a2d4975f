//! The kernel's engine for one table: the default one, except that workers decode Parquet.

use super::executor::Executor;
use super::parquet_handler::WorkerParquet;
use super::scoped_store::ScopedStore;
use crate::iceberg::files::Files;
use crate::limits::{BATCH_ROWS, READ_AHEAD};
use crate::store::ReadOnlyStore;
use delta_kernel::{Engine, EvaluationHandler, JsonHandler, ParquetHandler, StorageHandler};
use delta_kernel_default_engine::{DefaultEngine, DefaultEngineBuilder};
use std::num::NonZero;
use std::sync::Arc;

pub(crate) type KernelEngine = Arc<LogEngine>;

pub(crate) struct LogEngine {
    default: DefaultEngine<Executor>,
    parquet: Arc<WorkerParquet>,
}

/// The engine for the table of `files`, whose log is read from `store`.
pub(crate) fn build_engine(
    store: &ReadOnlyStore,
    files: Files,
    executor: &Arc<Executor>,
) -> KernelEngine {
    let log = ScopedStore::new(store.clone(), &files.table);
    let default = DefaultEngineBuilder::new(Arc::new(log.clone()))
        .with_task_executor(Arc::clone(executor))
        .with_buffer_size(NonZero::new(READ_AHEAD).expect("not zero"))
        .with_batch_size(NonZero::new(BATCH_ROWS).expect("not zero"))
        .build();
    Arc::new(LogEngine { default, parquet: Arc::new(WorkerParquet::new(log, files)) })
}

impl Engine for LogEngine {
    fn evaluation_handler(&self) -> Arc<dyn EvaluationHandler> {
        self.default.evaluation_handler()
    }

    fn storage_handler(&self) -> Arc<dyn StorageHandler> {
        self.default.storage_handler()
    }

    fn json_handler(&self) -> Arc<dyn JsonHandler> {
        self.default.json_handler()
    }

    fn parquet_handler(&self) -> Arc<dyn ParquetHandler> {
        self.parquet.clone()
    }
}
