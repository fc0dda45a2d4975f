//! Tells the catalog which marked files a commit or a registration must not refer to.

use crate::board::{Board, RunState};
use crate::config::Config;
use crate::exemption;
use crate::runs::Runs;
use crate::sweep::waiting_ms;
use async_trait::async_trait;
use lakeport_catalog::extension::{Error, Mark, RemovalCheck, Site, Target};
use lakeport_settings::maintenance::Job;

/// The longest time that a change may take after checking its files, with a margin for clock skew.
const CHANGE_MS_MAX: u64 = 3_600_000;

#[async_trait]
impl RemovalCheck for Board {
    /// Whether a sweep may delete a marked file before the change is committed. If no sweep is
    /// enabled or running, the file stays however old its mark is. This matters because a user who
    /// restores an earlier state of a table has often disabled the sweep or dropped the table.
    async fn may_remove(
        &self,
        target: &Target<'_>,
        mark: &Mark,
        site: Site<'_>,
    ) -> Result<bool, Error> {
        let api = target.api;
        if let Some(table) = target.table {
            let config = Config::of(Job::Files, target.view, &target.warehouse.row, Some(table))?;
            // Another node, whose clock is right, may be deleting it.
            let Ok(now) = target.view.cluster_time() else {
                return Ok(true);
            };
            let wait_ms = waiting_ms(api, &config, now).await?;
            let from_ms = wait_ms.saturating_sub(CHANGE_MS_MAX);
            if mark.since_ms.saturating_add(from_ms) > now.0 {
                return Ok(false);
            }
            if config.is_enabled() && exemption(table).is_none() {
                return Ok(true);
            }
        }
        let runs: Runs = site.read(Runs::NAME).await?;
        let Some(begun) = runs.begun(Job::Files) else {
            return Ok(false);
        };
        Ok(matches!(self.query(begun).await, RunState::Running(_)))
    }
}
