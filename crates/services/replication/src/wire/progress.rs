//! What a checkpoint records beside its positions: the history that a replica has missed, and the items that it lacks.

use super::{Action, BucketRef, Checkpoint, Extent, Gap, Item, Ledger, Pass, Selection, SetAside};

/// The checkpoint is written in every round, so it stays small. Beyond this, gaps are merged.
const GAPS_MAX: usize = 64;

impl SetAside {
    /// Whether only a comparison can tell what the replica has missed.
    pub(crate) fn needs_comparison(&self) -> bool {
        matches!(self.extent(), Extent::Bucket | Extent::Unlisted)
    }

    pub(crate) fn describe(&self) -> String {
        let item = &self.item;
        let reason = &self.reason;
        match self.extent() {
            Extent::Version => format!("{}: {reason}", item.label()),
            Extent::Bucket => format!("bucket {}: {reason}", item.bucket.name),
            Extent::Settings => format!("the settings of bucket {}: {reason}", item.bucket.name),
            Extent::Unlisted => format!("more versions in bucket {}: {reason}", item.bucket.name),
        }
    }
}

impl Selection {
    pub(crate) fn includes(&self, bucket: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| name == bucket)
    }
}

impl Ledger {
    /// No time that a gap has covered is ever uncovered.
    pub(crate) fn add_gap(&mut self, mut new: Gap) {
        self.gaps.retain(|gap| {
            let is_joined =
                gap.bucket == new.bucket && gap.from_ms <= new.to_ms && new.from_ms <= gap.to_ms;
            if is_joined {
                (new.from_ms, new.to_ms) = (new.from_ms.min(gap.from_ms), new.to_ms.max(gap.to_ms));
            }
            !is_joined
        });
        self.gaps.push(new);
        if self.gaps.len() <= GAPS_MAX {
            return;
        }
        // The closest two, so that the least time is lost.
        self.gaps.sort_by_key(|gap| gap.from_ms);
        let distance = |at: &usize| self.gaps[*at].from_ms.saturating_sub(self.gaps[at - 1].to_ms);
        let at = (1..self.gaps.len()).min_by_key(distance).unwrap_or(1);
        let later = self.gaps.remove(at);
        let earlier = &mut self.gaps[at - 1];
        earlier.to_ms = earlier.to_ms.max(later.to_ms);
        if earlier.bucket != later.bucket {
            earlier.bucket = None;
        }
    }
}

impl Item {
    pub(crate) fn label(&self) -> String {
        format!("{} (version {:016x})", self.path(), self.commit_order)
    }

    pub(crate) fn is_removal(&self) -> bool {
        matches!(self.action(), Action::Remove | Action::Replaced)
    }
}

impl Checkpoint {
    /// The spans `from_ms..to_ms` for which the replica can't tell what a bucket held.
    pub(crate) fn gaps_of(&self, bucket: &BucketRef) -> Vec<(u64, u64)> {
        let Ledger { gaps, set_aside, .. } = &self.ledger;
        let past =
            gaps.iter().filter(|gap| gap.bucket.as_ref().is_none_or(|of| of.id == bucket.id));
        let compared = self.comparison.iter().filter(|at| at.only.includes(&bucket.name));
        let left_out = set_aside
            .iter()
            .filter(|one| one.needs_comparison() && one.item.bucket.id == bucket.id);
        let open = compared.map(|at| at.since_ms).chain(left_out.map(|one| one.since_ms));
        past.map(|gap| (gap.from_ms, gap.to_ms)).chain(open.map(|ms| (ms, u64::MAX))).collect()
    }

    /// Without any position in the primary's logs. It still tells until when the recovery windows are complete, so that
    /// the next comparison leaves a gap only from then on.
    pub(crate) fn without_progress(self) -> Self {
        let Ledger { gaps, set_aside, resynced_data_ms, .. } = self.ledger;
        let compared = self.comparison.map(|at| at.since_ms);
        let open = set_aside.iter().map(|one| one.since_ms).chain(compared);
        Self {
            as_of_ms: open.fold(self.as_of_ms, u64::min),
            group_marks: self.group_marks,
            group_runs: self.group_runs,
            ledger: Ledger { gaps, resynced_data_ms, ..Ledger::default() },
            ..Self::default()
        }
    }

    /// A line for each item that is set aside.
    pub(crate) fn set_aside(&self) -> Vec<String> {
        self.ledger.set_aside.iter().map(SetAside::describe).collect()
    }

    /// Whether the replica may still have a version that the primary removed before the last round.
    pub(crate) fn lacks_removals(&self) -> bool {
        let is_removal = |one: &SetAside| one.needs_comparison() || one.item.is_removal();
        self.comparison.as_ref().is_some_and(|at| !at.is_new && at.pass() != Pass::PruneRetained)
            || self.ledger.set_aside.iter().any(is_removal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Comparison;

    #[test]
    fn a_reset_checkpoint_claims_no_time_that_was_incomplete() {
        let mut at = Checkpoint { as_of_ms: 9, source: "a".into(), ..Checkpoint::default() };
        let reset = at.clone().without_progress();
        assert!(reset.as_of_ms == 9 && reset.source.is_empty());
        at.ledger.set_aside.push(SetAside { since_ms: 7, ..SetAside::default() });
        assert_eq!(at.clone().without_progress().as_of_ms, 7);
        at.comparison = Some(Comparison { since_ms: 5, ..Comparison::default() });
        assert_eq!(at.without_progress().as_of_ms, 5);
    }

    #[test]
    fn gaps_are_bounded_and_none_is_forgotten() {
        let bucket = |n: u64| BucketRef { id: n % 3, name: String::new() };
        let mut checkpoint = Checkpoint::default();
        let start = |n: u64| n * n % 1_009 * 100;
        for n in 0..300 {
            let gap = Gap { bucket: Some(bucket(n)), from_ms: start(n), to_ms: start(n) + 10 };
            checkpoint.ledger.add_gap(gap);
            assert!(checkpoint.ledger.gaps.len() <= GAPS_MAX);
            assert!(n > 0 || checkpoint.gaps_of(&bucket(1)).is_empty());
        }
        for n in 0..300 {
            let covers = |(from, to): &(u64, u64)| *from <= start(n) && start(n) + 10 <= *to;
            assert!(checkpoint.gaps_of(&bucket(n)).iter().any(covers), "{n}");
        }
    }
}
