//! Gives the kernel the checkpoints and sidecars that workers decode.

use super::cancel::Cancel;
use super::error::{for_kernel, of_worker};
use super::flat_schema::FlatSchema;
use super::parquet_tasks::{LogFile, ReadActions, ReadSchema};
use super::scoped_store::ScopedStore;
use crate::error::Error;
use crate::iceberg::files::Files;
use crate::store::ReadOnlyStore;
use crate::worker::Running;
use arrow::array::RecordBatch;
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel::expressions::PredicateRef;
use delta_kernel::schema::SchemaRef;
use delta_kernel::{
    CancellationTokenRef, EngineData, FileDataReadResultIterator, FileMeta, FileSize, KernelError,
    KernelResult, KernelResultIteratorStatic, ParquetFooter, ParquetHandler,
};
use object_store::path::Path;
use std::collections::VecDeque;
use std::sync::Arc;
use url::Url;

/// Bytes of batches that are received before the kernel asks for them. So the worker of a small checkpoint is free
/// before the first batch is used, and need not be stopped if the kernel wants no more.
const AHEAD_BYTES: usize = 2 * 1024 * 1024;

#[derive(Clone)]
pub(super) struct WorkerParquet {
    log: ScopedStore,
    /// Reads through `log`.
    files: Files,
}

impl WorkerParquet {
    pub(super) fn new(log: ScopedStore, files: Files) -> Self {
        let store = ReadOnlyStore::of_reads(log.clone());
        Self { log, files: Files { store, ..files } }
    }

    /// The same handler for one query.
    fn until(&self, token: Option<&CancellationTokenRef>) -> Self {
        let cancel = token.and_then(|token| token.as_ref().any_ref().downcast_ref::<Cancel>());
        let files = self.files.until(&cancel.cloned().unwrap_or_default());
        Self { log: self.log.clone(), files }
    }

    fn locate(&self, file: &FileMeta) -> Result<LogFile, Error> {
        let path = Path::from_url_path(file.location.path());
        let path = path.map_err(|error| Error::InvalidLog { what: error.to_string() })?;
        let key = self.log.key(&path)?;
        let bucket = &self.files.table.bucket;
        let size = match file.size {
            // The action of a sidecar may lack its size.
            0 => self.files.wait(self.files.store.head(bucket, &key))?.size,
            size => size,
        };
        Ok(LogFile { key, size })
    }

    fn failure(&self, error: Error) -> KernelError {
        if self.files.cancel.is_cancelled() {
            return KernelError::Cancelled;
        }
        for_kernel(of_worker(error))
    }
}

impl ParquetHandler for WorkerParquet {
    fn read_parquet_files(
        &self,
        files: &[FileMeta],
        schema: SchemaRef,
        predicate: Option<PredicateRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        self.read_parquet_files_with_cancellation(files, schema, predicate, None)
    }

    fn read_parquet_files_with_cancellation(
        &self,
        files: &[FileMeta],
        schema: SchemaRef,
        predicate: Option<PredicateRef>,
        token: Option<CancellationTokenRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        Ok(Box::new(Batches {
            handler: self.until(token.as_ref()),
            unread: files.iter().cloned().collect(),
            schema: Arc::new(FlatSchema::of(&schema)),
            predicate,
            running: None,
            ahead: VecDeque::new(),
            ahead_bytes: 0,
            failure: None,
        }))
    }

    fn read_parquet_footer(&self, file: &FileMeta) -> KernelResult<ParquetFooter> {
        self.read_parquet_footer_with_cancellation(file, None)
    }

    fn read_parquet_footer_with_cancellation(
        &self,
        file: &FileMeta,
        token: Option<CancellationTokenRef>,
    ) -> KernelResult<ParquetFooter> {
        let this = self.until(token.as_ref());
        let schema = this.locate(file).and_then(|file| this.files.run(&ReadSchema(file)));
        let schema = schema.map_err(|error| this.failure(error))?;
        Ok(ParquetFooter { schema: Arc::new(schema.into_schema()) })
    }

    fn write_parquet_file(
        &self,
        _: Url,
        _: KernelResultIteratorStatic<Box<dyn EngineData>>,
    ) -> KernelResult<FileSize> {
        Err(KernelError::unsupported("the table reader is read-only"))
    }
}

/// The batches of some files, in order. It holds one worker at a time, and none before the first batch is asked for.
struct Batches {
    handler: WorkerParquet,
    unread: VecDeque<FileMeta>,
    schema: Arc<FlatSchema>,
    predicate: Option<PredicateRef>,
    running: Option<Running<ReadActions>>,
    /// Received batches, with their sizes.
    ahead: VecDeque<(RecordBatch, usize)>,
    ahead_bytes: usize,
    /// Is returned after the batches that came before it.
    failure: Option<Error>,
}

impl Batches {
    fn fill(&mut self) -> Result<(), Error> {
        while self.ahead_bytes < AHEAD_BYTES {
            let Some(running) = &mut self.running else {
                // The kernel may need no further file.
                if !self.ahead.is_empty() {
                    break;
                }
                let Some(file) = self.unread.pop_front() else {
                    break;
                };
                self.running = Some(self.handler.files.start(&ReadActions {
                    file: self.handler.locate(&file)?,
                    schema: Arc::clone(&self.schema),
                    predicate: self.predicate.clone(),
                })?);
                continue;
            };
            match running.receive()? {
                Some(message) => {
                    self.ahead.push_back((message.batch()?, message.body.len()));
                    self.ahead_bytes += message.body.len();
                }
                None => self.running.take().map_or(Ok(()), Running::finish)?,
            }
        }
        Ok(())
    }
}

impl Iterator for Batches {
    type Item = KernelResult<Box<dyn EngineData>>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Err(error) = self.fill() {
            self.failure = Some(error);
            self.running = None;
            self.unread.clear();
        }
        let Some((batch, bytes)) = self.ahead.pop_front() else {
            return self.failure.take().map(|error| Err(self.handler.failure(error)));
        };
        self.ahead_bytes -= bytes;
        Some(Ok(Box::new(ArrowEngineData::new(batch))))
    }
}
