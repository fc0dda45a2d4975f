//! How far each recipient has read a table's changes, and whether it can go on after an erasure.

use super::Shared;
use lakeport_metadata::control::{ControlView, Share, SharedTable};
use lakeport_proto::control::ReaderRow;
use lakeport_sharing_files::FirstReadable;
use lakeport_sharing_policy::filter::FixedFilter;
use lakeport_table_read::Error;
use uuid::Uuid;

/// What an erasure means for a recipient's changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Prospect {
    Continues,
    /// It has not asked for changes, or not within the history window.
    NoKnownPosition,
    /// The table or its filter can't be read, or the erasure has reached a limit before the recipient's versions.
    NotExamined,
    /// A version that it has not read needs erased rows or files.
    MustReload,
}

/// A recipient of a table that is erased.
pub struct Follower {
    pub share: String,
    pub schema: String,
    pub table: String,
    /// `None` for the tokens of the share, which count as one.
    pub recipient: Option<String>,
    pub prospect: Prospect,
    /// The version after the last one that it was given.
    pub next_version: Option<u64>,
    /// The first version from which its changes are known to stay readable.
    pub readable_from: u64,
}

/// The way in which a recipient follows a table.
#[derive(Clone, Copy)]
enum Way {
    Feed,
    Stream,
    IcebergEndpoint,
}

/// A recipient that can read a shared table.
pub(super) struct Member {
    name: Option<String>,
    pub(super) filter: FixedFilter,
    /// The next version of each of its ways.
    positions: Vec<(Way, u64)>,
}

fn positions_of(view: &ControlView, row: &ReaderRow) -> Vec<(Way, u64)> {
    let way = if row.follows_feed { Way::Feed } else { Way::Stream };
    let mut positions = Vec::from_iter(row.last_listed.map(|last| (way, last + 1)));
    let is_streamed = row.chain_read_ms + view.history_window_ms() > view.clock().running_time().0;
    let loaded = row.chain.as_ref().and_then(|chain| chain.links.last()).filter(|_| is_streamed);
    positions.extend(loaded.map(|link| (Way::IcebergEndpoint, link.version + 1)));
    positions
}

/// Returns the recipients of a share, except those that lack a property of the table's filters and so can't read it.
pub(super) fn members_of(
    view: &ControlView,
    share: &Share,
    table: &SharedTable,
) -> Result<Vec<Member>, Error> {
    let mut members = Vec::new();
    let mut has_tokens = false;
    for id in view.recipients_of_share(share.id, None, usize::MAX)? {
        let Some(recipient) = view.recipient(id)? else { continue };
        let Ok(filter) = FixedFilter::of_recipient(&table.options, &recipient.properties) else {
            continue;
        };
        if recipient.name.is_none() && std::mem::replace(&mut has_tokens, true) {
            continue;
        }
        let reader = if recipient.name.is_some() { id } else { Uuid::nil() };
        let positions = positions_of(view, &view.reader(share.id, table, reader)?);
        members.push(Member { name: recipient.name, filter, positions });
    }
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(members)
}

impl Member {
    pub(super) fn next_versions(&self) -> impl Iterator<Item = u64> {
        self.positions.iter().map(|(_, next)| *next)
    }

    /// Returns the outcome if nothing is known of the erased files.
    pub(super) fn unexamined(&self, shared: &Shared) -> Follower {
        Follower {
            share: shared.share.name.clone(),
            schema: shared.table.schema.clone(),
            table: shared.table.name.clone(),
            recipient: self.name.clone(),
            prospect: Prospect::NotExamined,
            next_version: self.next_versions().min(),
            readable_from: 0,
        }
    }

    /// Returns the outcome of its worst way. `surveyed_from` is the oldest version that was examined.
    pub(super) fn examined(
        &self,
        shared: &Shared,
        first: FirstReadable,
        surveyed_from: u64,
    ) -> Follower {
        let judge = |&(way, next): &(Way, u64)| {
            let readable_from = match way {
                Way::Feed => first.feed,
                Way::Stream => first.stream,
                Way::IcebergEndpoint if shared.table.is_filtered() => first.appends,
                Way::IcebergEndpoint => first.stored_appends,
            };
            let prospect = if next >= readable_from {
                Prospect::Continues
            } else if readable_from > surveyed_from {
                Prospect::MustReload
            } else if shared.promised_from.is_some_and(|promised| promised <= next) {
                Prospect::NotExamined
            } else {
                Prospect::NoKnownPosition
            };
            (prospect, Some(next), readable_from)
        };
        let unknown = (Prospect::NoKnownPosition, None, first.feed.max(first.stream));
        let (prospect, next_version, readable_from) =
            self.positions.iter().map(judge).max().unwrap_or(unknown);
        Follower { prospect, next_version, readable_from, ..self.unexamined(shared) }
    }
}
