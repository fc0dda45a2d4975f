//! Merges the logs of several groups between two sets of positions.

use crate::logs::{Logs, Positions};
use lakeport_metadata::MetadataError;
use lakeport_proto::index::Change;
use std::collections::{BTreeMap, VecDeque};

/// Rows that are fetched from a group at once, and that a page has at most.
const PAGE_ROWS: u32 = 1_000;

/// Changes in commit order.
#[derive(Debug, Default)]
pub struct Page {
    pub changes: Vec<Change>,
    /// Rows before or among them that were gone.
    pub n_missed: u64,
}

/// Reads each group after its position, up to its end. A group without a position is read from its first row.
pub struct Reader {
    logs: Logs,
    at: Positions,
    end: Positions,
    fetched: BTreeMap<u32, VecDeque<Change>>,
}

impl Reader {
    /// Reads nothing yet.
    pub fn new(logs: &Logs, at: Positions, end: Positions) -> Self {
        Self { logs: logs.clone(), at, end, fetched: BTreeMap::new() }
    }

    /// Behind the pages that were returned.
    pub fn positions(&self) -> &Positions {
        &self.at
    }

    /// The next page; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Page>, MetadataError> {
        let mut page = Page::default();
        for (&group, &end) in &self.end {
            let at = self.at.entry(group).or_default();
            let fetched = self.fetched.entry(group).or_default();
            if fetched.is_empty() && *at < end {
                let max = u32::try_from(end - *at).map_or(PAGE_ROWS, |n| n.min(PAGE_ROWS));
                let found = self.logs.read(group, *at, max).await?.changes;
                fetched.extend(found.into_iter().filter(|change| change.number <= end));
                let before_first = fetched.front().map_or(end, |first| first.number - 1);
                page.n_missed += before_first - *at;
                *at = before_first;
            }
        }
        while page.changes.len() < PAGE_ROWS as usize {
            let open = self.fetched.iter_mut().filter(|(_, rows)| !rows.is_empty());
            let Some((group, rows)) = open.min_by_key(|(_, rows)| rows[0].order) else {
                break;
            };
            self.at.insert(*group, rows[0].number);
            page.changes.extend(rows.pop_front());
            // Its next row may come before those of the others.
            if rows.is_empty() && self.at[group] < self.end[group] {
                break;
            }
        }
        Ok(Some(page).filter(|page| !page.changes.is_empty() || page.n_missed > 0))
    }
}
