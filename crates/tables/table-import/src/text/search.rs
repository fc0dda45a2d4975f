//! Finds bytes eight at a time. Fields and keys are too short to repay a call of `memchr` for each.

const ONES: u64 = u64::from_le_bytes([1; 8]);
const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
/// Only a control character has none of these bits.
const TOP_BITS: u64 = u64::from_le_bytes([0xe0; 8]);

/// Sets the high bit of each byte of `word` that is `byte`, and no other bit.
fn equal(word: u64, byte: u8) -> u64 {
    let difference = word ^ ONES.wrapping_mul(byte.into());
    !((difference & LOW_BITS).wrapping_add(LOW_BITS) | difference | LOW_BITS)
}

/// Returns the position of the first marked byte in its word.
fn first(marks: u64) -> usize {
    marks.trailing_zeros() as usize / 8
}

/// Calls `found` with each position of `byte`, in order.
pub(super) fn each_position(bytes: &[u8], byte: u8, mut found: impl FnMut(usize)) {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut start = 0;
    for word in words {
        let mut marks = equal(u64::from_le_bytes(*word), byte);
        while marks != 0 {
            found(start + first(marks));
            marks &= marks - 1;
        }
        start += 8;
    }
    for (at, other) in rest.iter().enumerate() {
        if *other == byte {
            found(start + at);
        }
    }
}

/// Returns the position of the first quote, backslash or control character: the bytes that have a meaning in a JSON string.
#[inline]
pub(super) fn first_special(bytes: &[u8]) -> Option<usize> {
    let (words, rest) = bytes.as_chunks::<8>();
    for (n, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let marks = equal(word, b'"') | equal(word, b'\\') | equal(word & TOP_BITS, 0);
        if marks != 0 {
            return Some(n * 8 + first(marks));
        }
    }
    let at = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f))?;
    Some(words.len() * 8 + at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_told_apart_at_every_position() {
        for byte in 0..=u8::MAX {
            for at in 0..19 {
                let mut bytes = [b'a'; 20];
                bytes[at] = byte;
                let is_special = matches!(byte, b'"' | b'\\' | 0..=0x1f);
                assert_eq!(first_special(&bytes), is_special.then_some(at));
                bytes[at + 1] = b',';
                let mut found = Vec::new();
                each_position(&bytes, b',', |at| found.push(at));
                assert_eq!(found, Vec::from_iter((0..20_usize).filter(|at| bytes[*at] == b',')));
            }
        }
    }
}
