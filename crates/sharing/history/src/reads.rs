//! Records in control state what recipients are about to be told. A standby records nothing, and uses its primary's records.

use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_metadata::control::{ControlView, SharedTable, promises};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::history_command::Kind;
use lakeport_proto::control::{
    ErasedChangesEdit, ForgetHistory, HistoryCommand, PromiseKind, PutErasedChanges, PutReader,
    ReaderRow, Reason, RecordRead, command, outcome,
};
use lakeport_table_read::{Error, StoreError};
use std::sync::Arc;
use uuid::Uuid;

/// Attempts to change a row that other queries of the same recipient change too.
const UPDATES_MAX: usize = 16;

/// Keys in one command, of at most 600 bytes each.
const FORGOTTEN_AT_ONCE: usize = 1_000;

/// A recipient that reads a shared table.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    pub share: Uuid,
    pub recipient: Uuid,
    /// Whether the recipient outlives its tokens.
    pub is_named: bool,
}

impl Reader {
    pub fn find(view: &ControlView, share: Uuid, recipient: Uuid) -> Result<Self, Error> {
        let is_named = view.recipient(recipient)?.is_some_and(|found| found.name.is_some());
        Ok(Self { share, recipient, is_named })
    }

    /// Returns the reader whose row has the state of this one's streams. A stream may continue with another token of its share.
    pub fn of_streams(self) -> Self {
        Self { recipient: if self.is_named { self.recipient } else { Uuid::nil() }, ..self }
    }

    pub fn row(self, view: &ControlView, table: &SharedTable) -> Result<ReaderRow, Error> {
        Ok(view.reader(self.share, table, self.recipient)?)
    }
}

fn unavailable(error: impl std::fmt::Display) -> Error {
    StoreError::Unavailable { what: format!("the share's history: {error}") }.into()
}

fn is_recording(view: &ControlView) -> bool {
    view.share_history().is_some() && !view.is_read_only()
}

fn read_of(view: &ControlView, table: &SharedTable) -> RecordRead {
    RecordRead {
        table_id: Bytes::copy_from_slice(table.id.as_bytes()),
        epoch: table.timeline.epoch,
        now_ms: view.clock().running_time().0,
        window_ms: view.history_window_ms(),
        ..RecordRead::default()
    }
}

pub fn from_version(first: u64, kind: PromiseKind) -> RecordRead {
    RecordRead { first_version: Some(first), kind: kind.into(), ..RecordRead::default() }
}

/// Writes the promises and the rows of readers.
pub struct Reads {
    pub(crate) gateway: Arc<Gateway>,
}

impl Reads {
    pub(crate) async fn history_view(&self) -> Result<ControlView, Error> {
        self.gateway.metadata().control(Freshness::Linearizable).await.map_err(unavailable)
    }

    /// Returns `false` if another command came first.
    async fn record(&self, view: &ControlView, kind: Kind) -> Result<bool, Error> {
        if !is_recording(view) {
            return Ok(true);
        }
        let is_promise = matches!(&kind, Kind::Read(read) if read.erased_below == 0);
        let command = command::Kind::History(HistoryCommand { kind: Some(kind) });
        let proposed = self.gateway.metadata().propose_control(command).await;
        // A full store still serves reads. Without its promise, a reader risks an error later, but no wrong row.
        if is_promise && matches!(proposed, Err(MetadataError::OutOfSpace { .. })) {
            return Ok(true);
        }
        match proposed.map_err(unavailable)? {
            outcome::Kind::Refused(refused) => match refused.reason() {
                Reason::StaleRevision => Ok(false),
                Reason::ReadOnly => Ok(true),
                _ => Err(unavailable(refused.detail)),
            },
            _ => Ok(true),
        }
    }

    /// Records a new or renewed promise, of which `read` has the versions.
    pub async fn record_promise(
        &self,
        view: &ControlView,
        table: &SharedTable,
        reader: Reader,
        read: RecordRead,
    ) -> Result<(), Error> {
        let RecordRead { first_version, renews, kind, loads_from, .. } = read;
        let reader = Bytes::copy_from_slice(reader.of_streams().recipient.as_bytes());
        let read =
            RecordRead { first_version, renews, reader, kind, loads_from, ..read_of(view, table) };
        if !promises::is_recorded(&table.timeline.promises, &read) {
            self.record(view, Kind::Read(read)).await?;
        }
        Ok(())
    }

    /// Promises a reader the changes from version `first` on for the history window.
    pub fn promise_changes<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
        reader: Reader,
        first: u64,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.record_promise(
            view,
            table,
            reader,
            from_version(first, PromiseKind::Changes),
        ))
    }

    /// Records that rows of the versions below one were erased.
    pub(crate) async fn record_erased(
        &self,
        view: &ControlView,
        table: &SharedTable,
        erased_below: u64,
    ) -> Result<(), Error> {
        if table.timeline.erased_below < erased_below {
            self.record(view, Kind::Read(RecordRead { erased_below, ..read_of(view, table) }))
                .await?;
        }
        Ok(())
    }

    /// Writes and deletes records of erased changes, in one command.
    pub async fn edit_erased_changes(
        &self,
        view: &ControlView,
        edits: Vec<ErasedChangesEdit>,
    ) -> Result<(), Error> {
        self.record(view, Kind::Erased(PutErasedChanges { edits })).await.map(drop)
    }

    /// Records that a delayed table has shown a version, so that no clock takes it back.
    pub async fn record_visible(
        &self,
        view: &ControlView,
        table: &SharedTable,
        version: u64,
    ) -> Result<(), Error> {
        if table.timeline.visible_version == Some(version) {
            return Ok(());
        }
        let read = RecordRead { visible_version: Some(version), ..read_of(view, table) };
        self.record(view, Kind::Read(read)).await.map(drop)
    }

    /// Changes a reader's row atomically, and returns it with the result of `edit`. An unchanged row is not written.
    pub async fn update_reader<T>(
        &self,
        table: &SharedTable,
        reader: Reader,
        edit: impl Fn(&mut ReaderRow) -> T,
    ) -> Result<(ReaderRow, T), Error> {
        for _ in 0..UPDATES_MAX {
            let view = self.history_view().await?;
            let old = reader.row(&view, table)?;
            let mut row = old.clone();
            let result = edit(&mut row);
            let put = || PutReader {
                recipient_id: Bytes::copy_from_slice(reader.recipient.as_bytes()),
                share_id: Bytes::copy_from_slice(reader.share.as_bytes()),
                schema: table.schema.clone(),
                table: table.name.clone(),
                row: Some(row.clone()),
            };
            if row == old || self.record(&view, Kind::Reader(put())).await? {
                return Ok((row, result));
            }
        }
        Err(Error::Busy)
    }

    /// Removes the records that have left the history window.
    pub(crate) async fn forget_history(&self) -> Result<(), Error> {
        loop {
            let view = self.history_view().await?;
            let Some(now) = view.cluster_time().ok().filter(|_| is_recording(&view)) else {
                return Ok(());
            };
            let before_ms = now.0.saturating_sub(view.history_window_ms());
            let keys = view.expired_history(before_ms, FORGOTTEN_AT_ONCE)?;
            if keys.is_empty() {
                return Ok(());
            }
            self.record(&view, Kind::Forget(ForgetHistory { keys, before_ms })).await?;
        }
    }

    /// Lets a recipient's chain begin after the last erasure, so that the reader which has just failed can reload.
    pub async fn drop_erased_links(
        &self,
        table: &SharedTable,
        reader: Reader,
    ) -> Result<(), Error> {
        let edit = |row: &mut ReaderRow| {
            if let Some(chain) = &mut row.chain {
                chain.links.retain(|link| link.version >= table.timeline.erased_below);
            }
        };
        self.update_reader(table, reader.of_streams(), edit).await.map(drop)
    }
}
