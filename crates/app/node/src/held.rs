//! Answers that are asked for again and again.

/// So many times in a row the last answer holds when there is none: through an election. Then nothing is known.
const MISSED_MAX: u32 = 5;

/// The last answer, for as long as it holds.
#[derive(Debug, Default)]
pub(crate) struct Held<T> {
    last: Option<T>,
    missed: u32,
}

impl<T> Held<T> {
    /// Takes the newest answer; `None` when nobody gave one.
    pub(crate) fn learn(&mut self, answer: Option<T>) {
        match answer {
            Some(_) => (self.last, self.missed) = (answer, 0),
            None if self.missed < MISSED_MAX => self.missed += 1,
            None => self.last = None,
        }
    }

    pub(crate) fn get(&self) -> Option<&T> {
        self.last.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_outlives_an_election_and_no_more() {
        let mut held = Held::default();
        held.learn(None);
        assert_eq!(held.get(), None);
        for answer in [1, 2] {
            held.learn(Some(answer));
            for _ in 0..MISSED_MAX {
                held.learn(None);
                assert_eq!(held.get(), Some(&answer));
            }
        }
        held.learn(None);
        assert_eq!(held.get(), None);
    }
}
