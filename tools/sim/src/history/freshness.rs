use std::collections::BTreeMap;
use std::time::Duration;

/// How old control state may be that a yes rests on (ARCHITECTURE.md §5), and one step of the simulation.
const AGE_MAX: Duration = Duration::from_millis(802);

/// What is read as "confirmed" holds everything that was acknowledged 800 ms before. (docs/ARCHITECTURE.md, section 5:
/// revoked within one second.)
#[derive(Default)]
pub(crate) struct Freshness {
    /// By key: when a change was acknowledged, and its revision. Both rise.
    acknowledged: BTreeMap<String, Vec<(Duration, u64)>>,
}

impl Freshness {
    pub(crate) fn acknowledged(&mut self, key: &str, revision: u64, now: Duration) {
        let changes = self.acknowledged.entry(key.to_owned()).or_default();
        changes.push((now, revision));
    }

    /// Holds a confirmed view that was asked for at `invoked` against what was known long before.
    ///
    /// # Errors
    /// When it is older than it may be.
    pub(crate) fn check(&self, key: &str, seen: u64, invoked: Duration) -> Result<(), String> {
        let changes = self.acknowledged.get(key).into_iter().flatten();
        let due = changes.filter(|(at, _)| *at + AGE_MAX < invoked);
        let newest = due.map(|(_, revision)| *revision).max().unwrap_or_default();
        if seen < newest {
            return Err(format!(
                "freshness: a confirmed view at {} ms has revision {seen} of {key}, and {newest} was \
                 acknowledged more than 800 ms before",
                invoked.as_millis()
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_view_is_found() {
        let ms = Duration::from_millis;
        let mut freshness = Freshness::default();
        freshness.acknowledged("k", 5, ms(1_000));
        for (seen, at, is_fine) in
            [(4, 1_500, true), (4, 1_803, false), (5, 1_803, true), (9, 5_000, true)]
        {
            assert_eq!(freshness.check("k", seen, ms(at)).is_ok(), is_fine, "{at}");
        }
        assert!(freshness.check("other", 0, ms(9_000)).is_ok());
    }
}
