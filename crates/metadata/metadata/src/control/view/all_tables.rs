//! The tables of all shares.

use super::ControlView;
use crate::control::{Publishing, ReadError, Share, SharedTable};
use lakeport_env::Mutant;
use std::time::Duration;

const PAGE: usize = 1_000;

impl ControlView {
    /// Visits every table of every share, except those whose bucket is gone: their options say nothing about a later one.
    pub fn for_each_shared_table(
        &self,
        visit: impl FnMut(&Share, SharedTable),
    ) -> Result<(), ReadError> {
        self.for_each_table_of(|_| true, visit)
    }

    /// The same for the shares that don't publish every commit at once.
    pub fn for_each_held_back_table(
        &self,
        visit: impl FnMut(&Share, SharedTable),
    ) -> Result<(), ReadError> {
        self.for_each_table_of(|share| share.publishing != Publishing::Immediate, visit)
    }

    /// The time of the last commit that a share with this delay publishes, in milliseconds since the epoch. A clock
    /// that jumps ahead does not advance it.
    pub fn delayed_until(&self, delay: Duration) -> i64 {
        let delay = if Mutant::EarlyPublication.is_on() { Duration::ZERO } else { delay };
        let now_ms = self.clock().running_time().0;
        now_ms.saturating_sub(delay.as_secs() * 1_000).cast_signed()
    }

    fn for_each_table_of(
        &self,
        is_wanted: fn(&Share) -> bool,
        mut visit: impl FnMut(&Share, SharedTable),
    ) -> Result<(), ReadError> {
        let mut shares = self.shares(None, PAGE)?;
        while let Some(last) = shares.last() {
            for share in shares.iter().filter(|share| is_wanted(share)) {
                let mut tables = self.tables(share.id, None, PAGE)?;
                while let Some(last) = tables.last() {
                    let next = self.tables(share.id, Some((&last.schema, &last.name)), PAGE)?;
                    for table in std::mem::replace(&mut tables, next) {
                        if self.bucket(table.source.bucket())?.is_some()
                            && self.lost_bucket(&table)?.is_none()
                        {
                            visit(share, table);
                        }
                    }
                }
            }
            shares = self.shares(Some(&last.name), PAGE)?;
        }
        Ok(())
    }
}
