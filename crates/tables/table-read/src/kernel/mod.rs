//! Everything that touches `delta_kernel`, whose minor releases break: the rest of the crate sees
//! our own types.

mod basis;
mod cancel;
mod change_files;
mod checkpoint;
mod clustering;
mod columns;
mod commits;
mod counted_adds;
mod engine;
mod error;
mod executor;
mod file_shape;
mod flat_schema;
mod log;
mod needed_files;
mod own_files;
mod parquet_handler;
mod parquet_tasks;
mod pool;
mod read;
mod records;
mod removed;
mod scoped_store;
mod view_files;

pub(crate) use basis::Basis;
pub use cancel::Cancel;
pub(crate) use cancel::CancelOnDrop;
pub use checkpoint::{CheckpointError, CheckpointFile};
pub use columns::{DeletionVector, FileBatch, FileRow};
pub use commits::FileAction;
pub(crate) use commits::{CommitFacts, ParsedCommit, parse_commits, read_commit_files};
pub(crate) use counted_adds::scan_counting_adds;
pub(crate) use engine::{KernelEngine, build_engine};
pub(crate) use executor::Executor;
pub use file_shape::FileShape;
pub use needed_files::NeededFiles;
pub(crate) use own_files::{OwnFile, OwnVector};
pub(crate) use parquet_tasks::{ReadActions, ReadSchema};
pub(crate) use pool::{KernelPool, guarded};
pub(crate) use read::{Loaded, load, load_later, scan_files};
pub use removed::RemovedFile;
pub use view_files::{VectorContent, ViewFile, ViewVector};
pub(crate) type KernelSnapshot = delta_kernel::SnapshotRef;
