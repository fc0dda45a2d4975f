//! Counts the `add` actions that a scan reads. The kernel does not return those that a later action has replaced or removed, so only
//! this count shows whether there were any.

use super::{Cancel, FileBatch, KernelEngine, scan_files};
use crate::error::Error;
use crate::snapshot::Log;
use arrow::array::Array;
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel::expressions::PredicateRef;
use delta_kernel::schema::SchemaRef;
use delta_kernel::{
    CancellationTokenRef, Engine, EngineData, EvaluationHandler, FileDataReadResultIterator,
    FileMeta, FileSize, FilteredEngineData, JsonHandler, KernelResult, KernelResultIterator,
    KernelResultIteratorStatic, ParquetFooter, ParquetHandler, StorageHandler,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use url::Url;

/// Does what [`scan_files`] does, and returns the number of `add` actions that it has read.
pub(crate) fn scan_counting_adds(
    log: &Log,
    cancel: &Cancel,
    give: impl FnMut(FileBatch) -> bool,
) -> Result<u64, Error> {
    let counting = Counting { engine: Arc::clone(&log.engine), n_adds: Arc::default() };
    scan_files(&counting, log.kernel()?, cancel, give)?;
    Ok(counting.n_adds.load(Relaxed))
}

/// An engine that is its own handler of JSON and Parquet.
#[derive(Clone)]
struct Counting {
    engine: KernelEngine,
    n_adds: Arc<AtomicU64>,
}

fn adds_in(data: &dyn EngineData) -> usize {
    let data = data.any_ref().downcast_ref::<ArrowEngineData>();
    let adds = data.and_then(|data| data.record_batch().column_by_name("add"));
    adds.map_or(0, |adds| adds.len() - adds.null_count())
}

impl Counting {
    fn counted(&self, batches: FileDataReadResultIterator) -> FileDataReadResultIterator {
        let n_adds = Arc::clone(&self.n_adds);
        Box::new(batches.inspect(move |batch| {
            if let Ok(data) = batch {
                n_adds.fetch_add(adds_in(&**data) as u64, Relaxed);
            }
        }))
    }
}

impl Engine for Counting {
    fn evaluation_handler(&self) -> Arc<dyn EvaluationHandler> {
        self.engine.evaluation_handler()
    }

    fn storage_handler(&self) -> Arc<dyn StorageHandler> {
        self.engine.storage_handler()
    }

    fn json_handler(&self) -> Arc<dyn JsonHandler> {
        Arc::new(self.clone())
    }

    fn parquet_handler(&self) -> Arc<dyn ParquetHandler> {
        Arc::new(self.clone())
    }
}

impl JsonHandler for Counting {
    fn parse_json(
        &self,
        texts: Box<dyn EngineData>,
        schema: SchemaRef,
    ) -> KernelResult<Box<dyn EngineData>> {
        self.engine.json_handler().parse_json(texts, schema)
    }

    fn read_json_files(
        &self,
        files: &[FileMeta],
        schema: SchemaRef,
        predicate: Option<PredicateRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        self.read_json_files_with_cancellation(files, schema, predicate, None)
    }

    fn read_json_files_with_cancellation(
        &self,
        files: &[FileMeta],
        schema: SchemaRef,
        predicate: Option<PredicateRef>,
        token: Option<CancellationTokenRef>,
    ) -> KernelResult<FileDataReadResultIterator> {
        let json = self.engine.json_handler();
        Ok(self.counted(json.read_json_files_with_cancellation(files, schema, predicate, token)?))
    }

    fn write_json_file(
        &self,
        path: &Url,
        data: KernelResultIterator<'_, FilteredEngineData>,
        overwrite: bool,
    ) -> KernelResult<FileSize> {
        self.engine.json_handler().write_json_file(path, data, overwrite)
    }
}

impl ParquetHandler for Counting {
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
        let parquet = self.engine.parquet_handler();
        let batches = parquet.read_parquet_files_with_cancellation(files, schema, predicate, token);
        Ok(self.counted(batches?))
    }

    fn read_parquet_footer(&self, file: &FileMeta) -> KernelResult<ParquetFooter> {
        self.engine.parquet_handler().read_parquet_footer(file)
    }

    fn read_parquet_footer_with_cancellation(
        &self,
        file: &FileMeta,
        token: Option<CancellationTokenRef>,
    ) -> KernelResult<ParquetFooter> {
        self.engine.parquet_handler().read_parquet_footer_with_cancellation(file, token)
    }

    fn write_parquet_file(
        &self,
        location: Url,
        data: KernelResultIteratorStatic<Box<dyn EngineData>>,
    ) -> KernelResult<FileSize> {
        self.engine.parquet_handler().write_parquet_file(location, data)
    }
}
