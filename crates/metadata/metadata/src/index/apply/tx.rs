use crate::clock::next_stamp;
use crate::index::deleted_ranges::DeletedRanges;
use crate::index::folders::{Change, WatchedFolders};
use crate::index::rows::{any_with_prefix, read_message};
use crate::index::version_row::VersionRow;
use crate::index::{keys, moved_rows};
use crate::{ApplyContext, ApplyError, Overlay};
use lakeport_kv::Rows;
use lakeport_proto::index::{
    ClusterTime, GroupRow, Origin, Reason, Refused, RequestSource, Striped,
};
use lakeport_types::{IndexGroupId, TimestampMs, WriteId};
use prost::Message;

const GROUP_FORMAT: u32 = 1;

/// Why a command ends early.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The command is refused: an outcome.
    Refused(Refused),
    /// This replica can't go on.
    Failed(ApplyError),
}

pub(crate) type Step<T> = Result<T, Stop>;

impl Stop {
    pub(super) fn refused(reason: Reason, detail: impl Into<String>) -> Self {
        Self::Refused(Refused { reason: reason.into(), detail: detail.into() })
    }

    /// A command that no correct proposer sends.
    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        Self::refused(Reason::InvalidCommand, detail)
    }
}

impl From<ApplyError> for Stop {
    fn from(e: ApplyError) -> Self {
        Self::Failed(e)
    }
}

impl From<lakeport_kv::Error> for Stop {
    fn from(e: lakeport_kv::Error) -> Self {
        Self::Failed(e.into())
    }
}

/// One command being applied: the rows, the group's own row, and the command's time.
pub(crate) struct Tx<'t, 'o> {
    rows: &'t mut Overlay<'o>,
    deleted: &'t DeletedRanges,
    folders: &'t WatchedFolders,
    /// Of the command in the log.
    index: u64,
    /// This group.
    pub(super) home: IndexGroupId,
    /// The group's own row; written by [`Tx::finish`].
    pub(super) group: GroupRow,
    /// What the command dates rows with: before an earlier command's only if that lies in the future.
    pub(super) stamp_ms: u64,
    /// The guarded cluster time, but no later than the stamp. Commands below feature level 11 have none.
    pub(super) time: Option<ClusterTime>,
    /// Rows that the command changed and that move with a range; collected only while one is exported.
    pub(super) touched: Vec<Vec<u8>>,
    /// The holds that the command may take over.
    pub(super) reservation: Option<super::holds::Reservation>,
    /// How the change log describes the command.
    pub(super) cause: super::change_log::Cause,
    /// The request that caused the command. Commands below feature level 16 have none.
    pub(crate) source: Option<RequestSource>,
    /// Set if the command's version comes from another store.
    pub(super) origin: Option<Origin>,
    /// Whether the version that stops being current is retained.
    pub(super) retains: bool,
    /// Whether an overwrite with the same content keeps the time.
    pub(super) keeps_time: bool,
    /// Whether a new version records the contents that its key has held.
    pub(super) records_contents: bool,
    /// Whether a deleted object leaves its checksum, and a new version looks for one.
    pub(super) keeps_checksum: bool,
    /// On a standby, the time of the version that replaces the null version.
    pub(super) replaced_ms: Option<u64>,
    before: GroupRow,
}

impl<'t, 'o> Tx<'t, 'o> {
    pub(crate) fn begin(
        rows: &'t mut Overlay<'o>,
        deleted: &'t DeletedRanges,
        folders: &'t WatchedFolders,
        home: IndexGroupId,
        ctx: ApplyContext,
        mut time: Option<ClusterTime>,
    ) -> Result<Self, ApplyError> {
        let group = load_group(&*rows)?;
        let stamp_ms = match time {
            Some(_) => next_stamp(TimestampMs(group.last_stamp_ms), ctx.stamp).0,
            None => group.last_stamp_ms.max(ctx.stamp.0),
        };
        if let Some(time) = &mut time {
            time.now_ms = time.now_ms.min(stamp_ms);
        }
        Ok(Self {
            rows,
            deleted,
            folders,
            index: ctx.index,
            home,
            before: group,
            group,
            stamp_ms,
            time,
            touched: Vec::new(),
            reservation: None,
            cause: super::change_log::Cause::default(),
            source: None,
            origin: None,
            retains: false,
            keeps_time: false,
            records_contents: false,
            keeps_checksum: false,
            replaced_ms: None,
        })
    }

    /// The time by which something is due for deletion: 0 while the cluster time is paused.
    pub(super) fn due_until_ms(&self) -> u64 {
        match &self.time {
            Some(time) if time.paused => 0,
            Some(time) => time.now_ms,
            None => self.stamp_ms,
        }
    }

    /// Whether the command repeats a change of the primary store.
    pub(super) fn is_replica(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.session != 0)
    }

    pub(crate) fn finish(mut self) {
        self.group.last_stamp_ms = self.stamp_ms;
        if self.group != self.before {
            let row = self.group.encode_to_vec();
            self.rows.put(keys::group(), row);
        }
    }

    pub(super) fn rows(&self) -> &Overlay<'o> {
        self.rows
    }

    pub(super) fn get<M: Message + Default>(
        &self,
        key: &[u8],
        what: &'static str,
    ) -> Result<Option<M>, ApplyError> {
        read_message(self.rows, key, what)
    }

    pub(super) fn value(&self, key: &[u8]) -> Result<Option<bytes::Bytes>, ApplyError> {
        Ok(self.rows.get(key)?)
    }

    pub(super) fn exists(&self, key: &[u8]) -> Result<bool, ApplyError> {
        Ok(self.rows.get(key)?.is_some())
    }

    pub(super) fn put(&mut self, key: impl Into<Vec<u8>>, message: &impl Message) {
        self.put_raw(key, message.encode_to_vec());
    }

    pub(super) fn put_raw(&mut self, key: impl Into<Vec<u8>>, value: impl Into<bytes::Bytes>) {
        let key = self.changed(key.into());
        let value: bytes::Bytes = value.into();
        if key.first() == Some(&keys::table::CURRENT)
            && !VersionRow::parse(value.clone(), &key).is_ok_and(|row| row.is_delete_marker())
        {
            self.deleted.note_object(self.index, &key);
        }
        self.folders
            .note(self.index, &key, || self.may_have_version(&key).then_some(Change::Replace));
        self.rows.put(key, value);
    }

    /// Whether the key of a current or retained row may have had a version before that row is written.
    fn may_have_version(&self, row_key: &[u8]) -> bool {
        let retained = [&[keys::table::RETAINED][..], &row_key[1..], &[0][..]].concat();
        row_key[0] == keys::table::RETAINED
            || self.exists(row_key).unwrap_or(true)
            || any_with_prefix(self.rows(), &retained).unwrap_or(true)
    }

    pub(super) fn delete(&mut self, key: impl Into<Vec<u8>>) {
        let key = self.changed(key.into());
        self.folders.note(self.index, &key, || Some(Change::Delete));
        self.rows.delete(key);
    }

    fn changed(&mut self, key: Vec<u8>) -> Vec<u8> {
        if key.first().is_some_and(|table| moved_rows::TABLES.contains(table)) {
            self.touch(|| key.clone());
        }
        key
    }

    /// Notes the change of a row that moves with its range, by the key under which it moves.
    pub(super) fn touch(&mut self, key: impl FnOnce() -> Vec<u8>) {
        if self.group.n_exports > 0 {
            self.touched.push(key());
        }
    }

    /// The next commit order. Several commands of one Raft entry share its index, so the group
    /// counts by itself.
    pub(super) fn next_order(&mut self) -> u64 {
        self.group.last_order += 1;
        self.group.last_order
    }

    /// Refuses a write that the fence has passed, so that what drives were told to be an orphan can
    /// never be committed afterwards; and one that relies on a map from before a drive was replaced.
    pub(super) fn check_fence(&self, write: &WriteId, striped: &Striped) -> Step<()> {
        super::placement_fence::check(self, striped)?;
        if write.epoch < self.group.fence {
            return Err(Stop::refused(
                Reason::BelowFence,
                format!("write {write} is below the fence {}", self.group.fence),
            ));
        }
        if write.epoch >= self.group.next_epoch {
            return Err(Stop::invalid(format!(
                "write {write} names an epoch that was never handed out"
            )));
        }
        Ok(())
    }
}

/// The group's own row; a new group has none yet.
pub(crate) fn load_group(rows: &dyn Rows) -> Result<GroupRow, ApplyError> {
    let key = keys::group();
    match read_message::<GroupRow>(rows, &key, "group row")? {
        Some(group) if group.format == GROUP_FORMAT => Ok(group),
        Some(_) => Err(ApplyError::corrupt_row("group row format", &key)),
        None => {
            Ok(GroupRow { format: GROUP_FORMAT, next_epoch: 1, fence: 1, ..GroupRow::default() })
        }
    }
}
