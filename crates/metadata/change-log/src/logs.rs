//! Commands and queries of the logs.

use futures::future::try_join_all;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{
    ChangeLogCommand, ChangePage, LogCursor, ReadChanges, answer, command, outcome, query,
};
use lakeport_types::IndexGroupId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of a row in the log of each group.
pub type Positions = BTreeMap<u32, u64>;

/// The state of each group's log, without rows.
#[derive(Clone, Debug, Default)]
pub struct Heads(pub BTreeMap<u32, ChangePage>);

impl Heads {
    pub fn positions(&self) -> Positions {
        self.0.iter().map(|(group, page)| (*group, page.log.unwrap_or_default().last)).collect()
    }

    /// A reader's cursor in each group that has one.
    pub fn cursors<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (u32, &'a LogCursor)> {
        self.0.iter().filter_map(move |(group, page)| {
            Some((*group, page.cursors.iter().find(|cursor| cursor.name == name)?))
        })
    }

    /// The positions of these cursors.
    pub fn positions_of(&self, name: &str) -> Positions {
        self.cursors(name).map(|(group, cursor)| (group, cursor.position)).collect()
    }

    /// Rows that a reader has not passed.
    pub fn backlog_of(&self, name: &str) -> u64 {
        let last = self.positions();
        self.cursors(name).map(|(group, cursor)| last[&group].saturating_sub(cursor.position)).sum()
    }

    /// The highest commit order of any group.
    pub fn last_order(&self) -> u64 {
        self.0.values().map(|page| page.last_order).max().unwrap_or(0)
    }
}

/// The change logs of a cluster. Every method fails if a group does not respond.
#[derive(Clone)]
pub struct Logs(pub Arc<dyn MetadataClient>);

#[allow(clippy::missing_errors_doc, reason = "the same for all")]
impl Logs {
    /// Rows after a number. If those were trimmed, they begin later.
    pub async fn read(
        &self,
        group: u32,
        after: u64,
        max: u32,
    ) -> Result<ChangePage, MetadataError> {
        self.ask(group, ReadChanges { after, max, queue: None }).await
    }

    pub(crate) async fn ask(
        &self,
        group: u32,
        ask: ReadChanges,
    ) -> Result<ChangePage, MetadataError> {
        let ask = query::Kind::ReadChanges(ask);
        match self.0.query_index(IndexGroupId(group), ask).await? {
            answer::Kind::Changes(page) => Ok(page),
            _ => Err(unexpected(group, "the response is not a page of changes")),
        }
    }

    pub async fn change(&self, group: u32, kind: Kind) -> Result<(), MetadataError> {
        let command = command::Kind::ChangeLog(ChangeLogCommand { kind: Some(kind) });
        match self.0.propose_index(IndexGroupId(group), command).await? {
            outcome::Kind::Refused(refused) => Err(unexpected(group, &refused.detail)),
            _ => Ok(()),
        }
    }

    /// The heads of all groups of a view.
    pub async fn heads(&self, view: &ControlView) -> Result<Heads, MetadataError> {
        let groups = view.map()?.map(|map| map.index_groups.keys().map(|group| group.0).collect());
        self.heads_of(groups.unwrap_or_default()).await
    }

    pub async fn heads_of(&self, groups: Vec<u32>) -> Result<Heads, MetadataError> {
        let pages =
            try_join_all(groups.clone().into_iter().map(|group| self.read(group, 0, 0))).await?;
        Ok(Heads(groups.into_iter().zip(pages).collect()))
    }

    /// Whether no bucket, range or group has come or gone since a view. Only then do heads that were read in between
    /// include all earlier changes of each key that they include.
    pub async fn is_unchanged_since(&self, before: &ControlView) -> Result<bool, MetadataError> {
        let now = self.0.control(Freshness::Linearizable).await?;
        Ok((now.buckets_revision(), now.map_revision())
            == (before.buckets_revision(), before.map_revision()))
    }

    /// Moves a reader's cursors, in the groups where `to` is ahead of `from`.
    pub async fn advance(
        &self,
        name: &str,
        from: &Positions,
        to: &Positions,
    ) -> Result<(), MetadataError> {
        let mut calls = Vec::new();
        for (&group, &position) in to {
            if from.get(&group).is_none_or(|from| *from < position) {
                let cursor = LogCursor { name: name.to_owned(), position, ..LogCursor::default() };
                calls.push(self.change(group, Kind::Advance(cursor)));
            }
        }
        try_join_all(calls).await.map(drop)
    }
}

fn unexpected(group: u32, what: &str) -> MetadataError {
    MetadataError::Corrupt { plane: Plane::Index(IndexGroupId(group)), what: what.to_owned() }
}
