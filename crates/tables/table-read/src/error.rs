use crate::store::StoreError;
use lakeport_diagnostics::Code;
use lakeport_types::{ErrorClass, HasClass, UnreadableState};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum Error {
    /// There is no log where a table should be, or no such table in the catalog.
    #[error("there is no table at '{table}'")]
    NotATable {
        /// Bucket and prefix, or the name in the catalog.
        table: String,
    },
    /// The version is not there: never was, or its log was cleaned up.
    #[error("version {version} is not available; the latest is {latest}")]
    NoSuchVersion { version: u64, latest: u64 },
    /// The commit was cleaned up, as writers do after some weeks.
    #[error(
        "version {version} is no longer in the table's log; the earliest available version is {earliest}. A stream must reload the table, with a new checkpoint"
    )]
    CleanedUp { version: u64, earliest: u64 },
    /// Writers did not write down which rows they changed.
    #[error(
        "change data was not recorded for version {version}: delta.enableChangeDataFeed was not enabled then"
    )]
    NoChangeData {
        /// The first such version in the range asked for.
        version: u64,
    },
    /// More commits than one query goes through.
    #[error("versions {start} to {end} are too many for one query: request fewer at once")]
    TooManyVersions { start: u64, end: u64 },
    #[error(
        "a data file of version {version} was deleted, usually by a vacuum: reload the table, and give a stream a new checkpoint"
    )]
    FilesDeleted { version: u64 },
    #[error(
        "the table's owner has erased rows, and version {version} can no longer be read: reload the table, and give a stream a new checkpoint"
    )]
    RowsErased { version: u64 },
    #[error(
        "a data file of version {version} was overwritten under its name, so its rows are lost: read the latest version, and give a stream a new checkpoint"
    )]
    FilesOverwritten { version: u64 },
    /// What the version was made of is gone.
    #[error(
        "version {version} is no longer available: its snapshot has expired. A stream must reload the table, with a new checkpoint"
    )]
    Expired { version: u64 },
    /// The changes of a version can't be served. The text names no path, column or value.
    #[error("the changes of version {version} are not available: {why}")]
    ChangesUnavailable {
        /// The first such version in the range asked for.
        version: u64,
        /// The cause, and where to resume. It has no version number, because recipients may see other ones.
        why: String,
    },
    /// The changes of an Iceberg table's version need a snapshot that has expired.
    #[error(
        "the changes of version {version} are not available: a snapshot has expired, and the earliest available version of the changes is {earliest}; read version {snapshot} as a snapshot, and follow the changes after it"
    )]
    ChangesExpired { version: u64, earliest: u64, snapshot: u64 },
    /// No version belongs to the timestamp.
    #[error("no version for timestamp {timestamp}: {reason}")]
    NoSuchTimestamp {
        /// Milliseconds since the epoch.
        timestamp: i64,
        reason: String,
    },
    #[error("the table can't be read: {what}")]
    Unsupported { what: String },
    /// The same, for a cause that stops Iceberg clients too: files that are encrypted, or outside
    /// the table's locations.
    #[error("the table can't be read: {what}")]
    Inaccessible { what: String },
    /// No Delta schema describes all files of an Iceberg table. Opening the table handles it, so no caller gets it.
    #[error("the table can't be read: {what}")]
    NoCommonLayout { what: String },
    /// A file needs a copy, which the table's owner forbids. The text names no path, column or value.
    #[error(
        "a file needs a copy because {cause}, and the table is shared with `--rewrite never`: ask its provider to share it {}",
        Code::RewriteNeeded.advice()
    )]
    #[serde(skip)]
    CopyRefused {
        #[serde(skip)]
        cause: &'static str,
    },
    /// An Iceberg table has columns that recipients can't read. It can be shared without them.
    #[error("recipients can't read {columns}")]
    UnreadableColumns { columns: String },
    /// The columns or a filter of a shared table don't fit its schema. The text is for the owner only.
    #[error("{what}")]
    InvalidView {
        /// The cause and the remedy.
        what: String,
    },
    /// A filter needs a property or claim that the recipient lacks, or whose value does not fit. The text names no column.
    #[error(
        "the table's filter needs the recipient's {name}, which {problem}: ask the table's provider"
    )]
    #[serde(skip)]
    Parameter {
        /// Such as `property 'tenant'`.
        name: String,
        #[serde(skip)]
        problem: &'static str,
    },
    /// Its share publishes no version of it.
    #[error("the table is not published yet: {why}")]
    #[serde(skip)]
    NotPublished {
        /// For recipients.
        #[serde(skip)]
        why: &'static str,
    },
    /// Another Delta table is at the path of the shared one.
    #[error(
        "the table was deleted, and the one that has taken its place is not shared: ask its provider"
    )]
    Replaced,
    /// A successor has the path of the shared Delta table, and has not replaced it in the share yet.
    #[error("the table is being replaced by its successor: try again")]
    BeingReplaced,
    /// The log breaks the rules of its format.
    #[error("the table's log is invalid: {what}")]
    InvalidLog { what: String },
    /// The metadata of an Iceberg table, or what belongs to it, breaks the rules of its format.
    #[error("the table's metadata is invalid: {what}")]
    InvalidMetadata { what: String },
    /// Decoding a file has ended a worker, now or earlier. The text is for the owner only.
    #[error("the file '{path}' can't be decoded: {why}")]
    Undecodable {
        /// The object's key.
        path: String,
        /// The cause and the remedy.
        why: String,
    },
    /// A file that the log names lies outside of the table.
    #[error("the table references a file outside of its own folder: '{path}'")]
    OutsidePath {
        /// As the log has it.
        path: String,
    },
    #[error("too many table queries are running")]
    Busy,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("reading the table took too long")]
    Deadline,
    #[error("the query was cancelled")]
    Cancelled,
    #[error("internal error: {what}")]
    Internal { what: String },
}

impl Error {
    pub fn invalid_metadata(what: String) -> Self {
        Self::InvalidMetadata { what }
    }
}

impl<E: UnreadableState> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Internal { what: format!("the catalog can't be read: {error}") }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NotATable { .. } | Self::NotPublished { .. } | Self::Replaced => {
                ErrorClass::NotFound
            }
            Self::NoSuchVersion { .. }
            | Self::CleanedUp { .. }
            | Self::NoChangeData { .. }
            | Self::TooManyVersions { .. }
            | Self::Expired { .. }
            | Self::FilesDeleted { .. }
            | Self::RowsErased { .. }
            | Self::FilesOverwritten { .. }
            | Self::ChangesUnavailable { .. }
            | Self::ChangesExpired { .. }
            | Self::NoSuchTimestamp { .. }
            | Self::Unsupported { .. }
            | Self::Inaccessible { .. }
            | Self::NoCommonLayout { .. }
            | Self::CopyRefused { .. }
            | Self::UnreadableColumns { .. }
            | Self::InvalidView { .. }
            | Self::Parameter { .. }
            | Self::InvalidLog { .. }
            | Self::InvalidMetadata { .. }
            | Self::Undecodable { .. }
            | Self::OutsidePath { .. } => ErrorClass::InvalidInput,
            Self::Busy => ErrorClass::Throttled,
            Self::Store(error) => error.class(),
            Self::Deadline | Self::Cancelled | Self::BeingReplaced => ErrorClass::Unavailable,
            Self::Internal { .. } => ErrorClass::Internal,
        }
    }
}
