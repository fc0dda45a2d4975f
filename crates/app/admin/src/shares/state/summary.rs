//! Counts the recorded states for health and metrics. Both may be read without credentials, so they name only shares.

use lakeport_diagnostics::{counted, shell_word};
use lakeport_jobs::Gauges;
use lakeport_metadata::control::{ControlView, ReadError, SharedState};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Shares that health names for one state.
const LINES_MAX: usize = 10;
/// Shares that have a series of their own for one state.
const SERIES_MAX: usize = 100;

/// The tables that are not open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateSummary(BTreeMap<SharedState, BTreeMap<String, u32>>);

impl StateSummary {
    /// Reads only the records of those tables.
    pub fn of(view: &ControlView) -> Result<Self, ReadError> {
        let mut by_id = BTreeMap::<(Uuid, SharedState), u32>::new();
        for (share, row) in view.all_table_conditions()? {
            *by_id.entry((share, SharedState::of(&row))).or_default() += 1;
        }
        let mut summary = Self::default();
        for ((share, state), count) in by_id {
            if let Some(share) = view.share_by_id(share)? {
                summary.0.entry(state).or_default().insert(share.name, count);
            }
        }
        Ok(summary)
    }

    /// Lines about closed tables.
    pub fn problems(&self) -> Vec<String> {
        self.lines(SharedState::Closed)
    }

    /// Lines about stale tables.
    pub fn notices(&self) -> Vec<String> {
        self.lines(SharedState::Stale)
    }

    fn shares(&self, state: SharedState) -> impl Iterator<Item = (&String, &u32)> {
        self.0.get(&state).into_iter().flatten()
    }

    fn lines(&self, state: SharedState) -> Vec<String> {
        let noun = format!("{} table", state.as_str());
        let mut lines = Vec::new();
        for (share, count) in self.shares(state).take(LINES_MAX) {
            lines.push(format!(
                "share '{share}' has {}: `lakeport share info ALIAS/{}` prints the cause and the remedy",
                counted(u64::from(*count), &noun),
                shell_word(share)
            ));
        }
        if let more @ 1.. = self.shares(state).skip(LINES_MAX).count() {
            let shares = counted(more as u64, "more share");
            lines.push(format!("{shares} with {noun}s: `lakeport share list ALIAS` names them"));
        }
        lines
    }

    pub fn gauges(&self) -> Gauges {
        let mut gauges = Gauges::default();
        for state in SharedState::NOT_OPEN {
            let label = ("state", state.as_str());
            let sum = |from| self.shares(state).skip(from).map(|(_, count)| count).sum::<u32>();
            gauges.set("lakeport_shared_tables", &[label], sum(0));
            let named = self.shares(state).take(SERIES_MAX);
            let named = named.map(|(share, count)| (share.as_str(), *count));
            for (share, count) in named.chain([("(others)", sum(SERIES_MAX))]) {
                if count > 0 {
                    gauges.set("lakeport_share_tables", &[("share", share), label], count);
                }
            }
        }
        gauges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_shares_give_few_lines_and_series() {
        let shares = (0..1_000).map(|n| (format!("s{n:03}"), 2));
        let summary = StateSummary([(SharedState::Closed, shares.collect())].into());
        let problems = summary.problems();
        assert!(problems[0].starts_with("share 's000' has 2 closed tables: "));
        assert!(problems[LINES_MAX].starts_with("990 more shares with closed tables: "));
        assert_eq!((problems.len(), summary.notices().len()), (LINES_MAX + 1, 0));
        let text = summary.gauges().to_string();
        assert_eq!(text.matches("lakeport_share_tables{").count(), SERIES_MAX + 1);
        assert!(text.contains("lakeport_share_tables{share=\"(others)\",state=\"closed\"} 1800\n"));
        assert!(text.contains("lakeport_shared_tables{state=\"closed\"} 2000\n"));
        assert!(text.contains("lakeport_shared_tables{state=\"stale\"} 0\n"));
    }
}
