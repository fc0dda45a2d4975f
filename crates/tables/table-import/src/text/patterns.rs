//! Remembers the patterns of the plain numbers in a column.
//!
//! Most checks of a profile give the same result for `12.50` as for `97.30`, and keep only their first example. A column has few
//! such patterns, so those checks run once for each.

use super::Origin;
use super::number::Number;

/// The cache has two to the power of this many slots.
const SLOT_BITS: u32 = 7;

/// A plain number without the values of its digits, except for the zeros at its ends. It is never 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern(u64);

/// A direct-mapped cache. A pattern that it has lost is checked again.
#[derive(Clone, Debug, Default)]
pub(super) struct Patterns(Vec<u64>);

impl Pattern {
    /// `number` is a result of [`Number::parse_plain`], and `delimiter` that of its file.
    #[inline(always)]
    pub(super) fn of(number: &Number<'_>, origin: Origin, delimiter: Option<u8>) -> Self {
        let is_zero = |digit: &u8| *digit == b'0';
        let n_first_zeros = match number.whole {
            "0" => 1 + number.fraction.bytes().take_while(is_zero).count(),
            _ => 0,
        };
        let mut n_last_zeros = number.fraction.bytes().rev().take_while(is_zero).count();
        if n_last_zeros == number.fraction.len() {
            n_last_zeros += number.whole.bytes().rev().take_while(is_zero).count();
        }
        let bytes = [
            number.whole.len(),
            number.fraction.len(),
            n_first_zeros,
            n_last_zeros,
            number.is_negative.into(),
            origin as usize,
            delimiter.is_some().into(),
            delimiter.unwrap_or(0).into(),
        ];
        Self(bytes.into_iter().fold(0, |all, byte| (all << 8) | byte as u64))
    }

    fn slot(self) -> usize {
        let hash = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (hash >> (u64::BITS - SLOT_BITS)) as usize
    }
}

impl Patterns {
    #[inline(always)]
    pub(super) fn contains(&self, pattern: Pattern) -> bool {
        self.0.get(pattern.slot()) == Some(&pattern.0)
    }

    pub(super) fn insert(&mut self, pattern: Pattern) {
        self.0.resize(1 << SLOT_BITS, 0);
        self.0[pattern.slot()] = pattern.0;
    }
}
