//! Handles copies whose drives run out of space.
//!
//! A full copy is dropped like a failed one, but only if that helps. If the drives fill evenly, all
//! copies are kept and the store stops growing instead.

use super::commit::Commit;
use super::shared::Shared;
use crate::{Error, Headroom, Kv};

/// Returns the headroom that a copy needs to stay live when the best copy has `best`.
fn least_kept(best: Headroom) -> Headroom {
    match best {
        Headroom::Ample => Headroom::Low,
        Headroom::Exhausted => Headroom::Exhausted,
        _ => Headroom::Reserve,
    }
}

/// Returns the mirror's headroom after its full copies are dropped.
fn combined(levels: &[Headroom]) -> Headroom {
    // Without a copy, writes fail with an error of their own.
    let best = levels.iter().copied().max().unwrap_or(Headroom::Ample);
    let kept = levels.iter().copied().filter(|l| *l >= least_kept(best));
    let least = kept.min().unwrap_or(best);
    match best {
        Headroom::Ample => least.max(Headroom::Enough),
        _ => least,
    }
}

impl Shared {
    pub(super) fn headroom(&self) -> Headroom {
        let readers = self.readers.read();
        let levels: Vec<Headroom> = readers.iter().map(|r| r.kv.headroom()).collect();
        combined(&levels)
    }

    /// Succeeds if the mirror has the `needed` headroom, and otherwise returns the first error of
    /// `check` on a copy.
    pub(super) fn check_headroom(
        &self,
        needed: Headroom,
        check: impl Fn(&dyn Kv) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.headroom() >= needed {
            return Ok(());
        }
        let readers = self.readers.read().clone();
        readers.iter().try_for_each(|reader| check(&*reader.kv))
    }

    /// Drops the copies that are too full to keep up with the others. Fails with
    /// [`Error::OutOfSpace`], and drops none, if no copy can be written.
    pub(super) fn drop_full(&self, commit: &mut Commit) -> Result<(), Error> {
        let levels: Vec<Headroom> = commit.live.iter().map(|m| m.kv.headroom()).collect();
        let best = levels.iter().copied().max().unwrap_or(Headroom::Ample);
        if best == Headroom::Exhausted {
            return commit.live.iter().try_for_each(|m| m.kv.check_space());
        }
        if levels.iter().all(|level| *level >= least_kept(best)) {
            return Ok(());
        }
        let mut full = Vec::new();
        for (member, level) in std::mem::take(&mut commit.live).into_iter().zip(levels) {
            if level >= least_kept(best) {
                commit.live.push(member)
            } else {
                full.push((member, "out of space: its drive is full".to_owned()))
            }
        }
        self.continue_without(commit, full)
    }

    /// Checks that a new copy has room for all of `source`, so that it is not dropped again at
    /// once.
    pub(super) fn check_fits(
        &self,
        name: &str,
        source: &dyn Kv,
        target: &dyn Kv,
    ) -> Result<(), Error> {
        target.check_room_to_grow()?;
        let sizes = self.families.iter();
        let needed: u64 = sizes.filter_map(|f| source.stored_bytes(*f, None)).sum();
        match target.spare_bytes() {
            Some(spare) if spare < needed => Err(Error::OutOfSpace {
                store: name.to_owned(),
                free_bytes: spare,
                floor_bytes: needed,
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Headroom::{Ample, Enough, Exhausted, Low, Reserve};

    #[test]
    fn a_full_copy_counts_only_when_no_other_has_ample_room() {
        for (levels, expected) in [
            (&[Ample, Ample][..], Ample),
            (&[Ample, Exhausted, Reserve][..], Ample),
            (&[Ample, Low][..], Enough),
            (&[Enough, Low][..], Low),
            (&[Enough, Reserve][..], Reserve),
            (&[Low, Exhausted][..], Low),
            (&[Exhausted, Exhausted][..], Exhausted),
        ] {
            assert_eq!(combined(levels), expected, "{levels:?}");
        }
    }
}
