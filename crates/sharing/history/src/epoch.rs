//! The breaks after which a recipient can't continue from what it has read (`docs/internals/adr/0024-share-history.md`).
//!
//! Each break begins a new epoch. A stream that restarts sees that in the table's id. A running stream or a poller sends only a
//! number, so its requests for changes are refused until its recipient has reloaded the table.

use crate::reads::{Reader, Reads};
use crate::resolved::{Reading, ResolvedTable};
use crate::stream::REFERENCE_EPOCH;
use crate::versions::Versions;
use futures::future::BoxFuture;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{ReaderRow, Reload};
use lakeport_table_read::{At, Error};
use std::sync::Arc;

const RESTORED: &str = "the provider's store was restored or has failed over, and may have lost commits that you have read: \
                        reload the table as a snapshot, or start the stream again with a new checkpoint";

const OTHER_TABLE: &str = "another table has replaced the one whose changes you have read: reload the table as a snapshot";

const REPLACED: &str =
    "the table has been replaced by another one, whose versions are numbered differently";

const REDEFINED: &str = "a column of the view has got the name of another one";

const TO_REFERENCE: &str = "the share now publishes a branch or tag, which has other version numbers and no history: read \
                            its latest version, or ask its provider to publish the table's commits again";

const FROM_REFERENCE: &str = "you have read a branch or tag that the share no longer publishes, and its versions are \
                              numbered differently: reload the table as a snapshot";

const RELOAD: &str = "start the stream with a new checkpoint and no starting version, or reload the table by its version \
                      number and request the changes after that version";

/// The [`ReaderRow::followed_id`] of a recipient that has read one.
const REFERENCE_ID: &str = "ref";

impl ResolvedTable {
    fn is_successor(&self) -> bool {
        self.options.lineage.as_ref().is_some_and(|lineage| lineage.is_successor)
    }

    /// The revision at which it was last replaced or redefined.
    fn last_break(&self) -> Option<u64> {
        let timeline = &self.timeline;
        let redefined = (timeline.redefined_ms > 0).then_some(timeline.redefined_revision);
        redefined.or(self.is_successor().then_some(timeline.epoch))
    }

    /// Returns the epoch that the version numbers of its streams belong to.
    fn numbering_epoch(&self) -> u64 {
        if self.serves_reference() { REFERENCE_EPOCH } else { self.timeline.epoch }
    }

    fn client_checks_id(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.is_recognised)
    }
}

fn refusal(version: u64, why: impl Into<String>) -> Error {
    Error::ChangesUnavailable { version, why: why.into() }
}

/// Refuses the requests that would continue across a break.
pub struct Epochs {
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
}

impl Epochs {
    /// Refuses changes from a version or time that the recipient may have reached before a replacement or a redefinition.
    pub fn check_start<'a>(
        &'a self,
        reading: Reading<'a>,
        start: At,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let Reading { table, reader, .. } = reading;
        Box::pin(async move {
            let Some(epoch) = table.last_break() else {
                return Ok(());
            };
            let redefined_ms = table.timeline.redefined_ms;
            let (cause, break_ms) = if table.is_successor() {
                (REPLACED, redefined_ms.max(table.added.0).cast_signed())
            } else {
                (REDEFINED, redefined_ms.cast_signed())
            };
            let first = match start {
                At::Version(first) if first > 0 => first,
                // All commits of a successor can be older than that, so that the recipient would wait for ever.
                At::Timestamp(time) if time <= break_ms => {
                    return Err(refusal(table.start_version, format!("{cause}: {RELOAD}")));
                }
                _ => return Ok(()),
            };
            let reload = reader
                .row(&self.reads.history_view().await?, table)?
                .reload
                .filter(|reload| reload.epoch == epoch);
            let continues = reload.is_some_and(|reload| {
                (reload.first_version..=reload.last_version + 1).contains(&first)
            });
            // A view keeps its numbers, so a reader of a later commit has the new definition.
            if continues
                || !table.is_successor()
                    && (first <= table.start_version
                        || Some(first - 1) > self.versions.committed_by(table, break_ms).await?)
            {
                return Ok(());
            }
            if !table.client_checks_id() {
                self.record_successor(reading).await?;
            }
            Err(refusal(first, format!("{cause}: {RELOAD}")))
        })
    }

    /// Refuses the poll of a stream that was running when its table was replaced, or when its share began to publish a branch or
    /// tag. It would wait until the successor has reached its position, and then can't be told from a new stream, which has
    /// loaded the metadata first.
    pub fn check_poll<'a>(&'a self, reading: Reading<'a>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Reading { table, reader, .. } = reading;
            if !follows_predecessor(reading)?
                || !follows_predecessor(Reading {
                    view: &self.reads.history_view().await?,
                    table,
                    reader,
                })?
            {
                return Ok(());
            }
            // An unknown client may need the version in order to reload, so it is refused only once.
            if !table.client_checks_id() {
                self.record_successor(reading).await?;
            }
            Err(if table.serves_reference() {
                refusal(table.start_version, TO_REFERENCE)
            } else {
                refusal(table.start_version, format!("{REPLACED}: {RELOAD}"))
            })
        })
    }

    /// Records that a possible stream has been told of a replacement, by the table's id or by an error.
    pub fn record_successor<'a>(
        &'a self,
        reading: Reading<'a>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Reading { table, reader, .. } = reading;
            if follows_predecessor(reading)? {
                let epoch = table.numbering_epoch();
                self.reads
                    .update_reader(table, reader, |row| row.followed_epoch = Some(epoch))
                    .await?;
            }
            Ok(())
        })
    }

    /// Refuses changes from version `first` on if those that the recipient has read, up to `known`, may have been lost or belong
    /// to another table. Records which table it follows under this name.
    pub fn check_known<'a>(
        &'a self,
        reading: Reading<'a>,
        source_id: &'a str,
        first: u64,
        known: Option<u64>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let Reading { view, table, reader } = reading;
        Box::pin(async move {
            let Some(history) = view.share_history() else {
                return Ok(());
            };
            if has_missed_fork(view, table, reader)?
                && has_missed_fork(&self.reads.history_view().await?, table, reader)?
                && known
                    > self.versions.committed_by(table, history.common_ms.cast_signed()).await?
            {
                return Err(refusal(first, RESTORED));
            }
            let follow = |row: &mut ReaderRow| {
                if row.followed_id.is_empty() || known < Some(table.start_version) {
                    source_id.clone_into(&mut row.followed_id);
                }
            };
            if table.client_checks_id() || reader.row(view, table)?.followed_id == source_id {
                return Ok(());
            }
            match self.reads.update_reader(table, reader, follow).await?.0.followed_id.as_str() {
                followed if followed == source_id => Ok(()),
                REFERENCE_ID => Err(refusal(first, FROM_REFERENCE)),
                _ => Err(refusal(first, OTHER_TABLE)),
            }
        })
    }

    /// Records that a recipient reads the table in its present epoch. `named` has the versions, if the request names them: a
    /// dashboard that reads the latest version must not let a poller continue in a replacement.
    pub(crate) async fn record_reload(
        &self,
        reading: Reading<'_>,
        source_id: &str,
        named: Option<(u64, u64)>,
    ) -> Result<(), Error> {
        let Reading { view, table, reader } = reading;
        let fork = has_missed_fork(view, table, reader)?
            .then(|| view.share_history().unwrap_or_default().fork_revision);
        let reloaded = table.last_break().zip(named);
        let edit = |row: &mut ReaderRow| {
            row.fork_revision = fork.unwrap_or(row.fork_revision);
            if table.serves_reference() {
                REFERENCE_ID.clone_into(&mut row.followed_id);
            } else if !table.client_checks_id() && !row.followed_id.is_empty() {
                source_id.clone_into(&mut row.followed_id);
            }
            if named.is_some() && table.stream.is_some() {
                row.followed_epoch = Some(table.timeline.epoch);
            }
            if let Some((epoch, (first_version, last_version))) = reloaded {
                row.reload.take_if(|reload| reload.epoch != epoch);
                let reload =
                    row.reload.get_or_insert(Reload { epoch, first_version, last_version });
                reload.first_version = reload.first_version.min(first_version);
                reload.last_version = reload.last_version.max(last_version);
            }
        };
        // Most queries change nothing, and need no linearizable read.
        let old = reader.row(view, table)?;
        let mut new = old.clone();
        edit(&mut new);
        if new != old {
            self.reads.update_reader(table, reader, edit).await?;
        }
        Ok(())
    }
}

/// Whether this client may be a stream of the table that this table, branch or tag has replaced.
fn follows_predecessor(reading: Reading<'_>) -> Result<bool, Error> {
    let Reading { view, table, reader } = reading;
    Ok(table.stream.is_some()
        && (table.is_successor() || table.serves_reference())
        && reader
            .row(view, table)?
            .followed_epoch
            .is_some_and(|epoch| epoch != table.numbering_epoch()))
}

/// Whether a recipient may have read a table before the last restore or promotion, and has not since.
fn has_missed_fork(
    view: &ControlView,
    table: &ResolvedTable,
    reader: Reader,
) -> Result<bool, Error> {
    let history = view.share_history().unwrap_or_default();
    if !table.history || history.fork_revision <= table.timeline.epoch {
        return Ok(false);
    }
    // A job may have got a new token in the meantime.
    let new_ms = history.fork_ms + view.history_window_ms();
    Ok(reader.row(view, table)?.fork_revision != history.fork_revision
        && view.recipient(reader.recipient)?.is_none_or(|found| found.created.0 < new_ms))
}
