//! Finds bytes and reads digits eight at a time. Fields and keys are too short to repay a call of `memchr` for each.

const ONES: u64 = u64::from_le_bytes([1; 8]);
const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
const ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);
/// Most digits that [`value_of`] reads.
const DIGITS_MAX: usize = 16;
/// Only a control character has none of these bits.
const TOP_BITS: u64 = u64::from_le_bytes([0xe0; 8]);

/// Sets the high bit of each byte of `word` that is `byte`, and no other bit.
#[inline]
fn equal(word: u64, byte: u8) -> u64 {
    let difference = word ^ ONES.wrapping_mul(byte.into());
    !((difference & LOW_BITS).wrapping_add(LOW_BITS) | difference | LOW_BITS)
}

/// Returns the position of the first marked byte in its word.
fn first(marks: u64) -> usize {
    marks.trailing_zeros() as usize / 8
}

/// Returns the first eight bytes. Fewer are followed by zeros, and are read in pieces that overlap.
#[inline(always)]
fn first_word(bytes: &[u8]) -> u64 {
    if let Some(word) = bytes.first_chunk() {
        return u64::from_le_bytes(*word);
    }
    let len = bytes.len();
    if let (Some(low), Some(high)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let high = u64::from(u32::from_le_bytes(*high)) << (8 * (len - 4));
        return u64::from(u32::from_le_bytes(*low)) | high;
    }
    let byte = |at: usize| u64::from(bytes[at]) << (8 * at);
    if len == 0 { 0 } else { byte(0) | byte(len / 2) | byte(len - 1) }
}

/// Sets the high bit of the first byte of `word` that is no digit, and of no earlier byte.
#[inline]
fn other_than_digit(word: u64) -> u64 {
    (word.wrapping_add(ONES * u64::from(0x7f - b'9')) | word.wrapping_sub(ZEROS)) & !LOW_BITS
}

/// Counts the leading digits.
#[inline(always)]
pub(super) fn n_digits(bytes: &[u8]) -> usize {
    let mut start = 0;
    loop {
        let marks = other_than_digit(first_word(&bytes[start..]));
        if marks != 0 {
            return start + first(marks);
        }
        start += 8;
    }
}

/// Returns the number that `digits` spell, unless there are none, too many, or other bytes among them.
#[inline(always)]
pub(super) fn value_of(digits: &[u8]) -> Option<u64> {
    match digits.len() {
        1..=8 => value_of_word(digits),
        9..=DIGITS_MAX => {
            let (high, low) = digits.split_at(digits.len() - 8);
            Some(value_of_word(high)? * 100_000_000 + value_of_word(low)?)
        }
        _ => None,
    }
}

/// Reads one to eight digits, by joining neighbours three times.
#[inline(always)]
fn value_of_word(digits: &[u8]) -> Option<u64> {
    let padding = 8 * (8 - digits.len());
    let word = first_word(digits);
    if other_than_digit(word) << padding != 0 {
        return None;
    }
    let ones = (word & (ONES * 0x0f)) << padding;
    let pairs = (ones.wrapping_mul((10 << 8) + 1) >> 8) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs.wrapping_mul((100 << 16) + 1) >> 16) & 0x0000_ffff_0000_ffff;
    Some(fours.wrapping_mul((10_000 << 32) + 1) >> 32)
}

/// Calls `found` with each position of `byte`, in order.
#[inline]
pub(super) fn each_position(bytes: &[u8], byte: u8, mut found: impl FnMut(usize)) {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut start = 0;
    let mut report = |mut marks: u64| {
        while marks != 0 {
            found(start + first(marks));
            marks &= marks - 1;
        }
        start += 8;
    };
    for word in words {
        report(equal(u64::from_le_bytes(*word), byte));
    }
    report(equal(first_word(rest), byte) & !(u64::MAX << (8 * rest.len())));
}

/// Returns the position of the first quote, backslash or control character: the bytes that have a meaning in a JSON string.
#[inline(always)]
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

    #[test]
    fn digits_end_at_every_other_byte() {
        for len in 0..20 {
            for byte in 0..=u8::MAX {
                for at in 0..=len {
                    let mut all = *b"98765432109081726354";
                    all[at] = byte;
                    let bytes = &all[..len];
                    let expected = bytes.iter().take_while(|byte| byte.is_ascii_digit()).count();
                    assert_eq!(n_digits(bytes), expected);
                    let text = str::from_utf8(bytes).ok();
                    let text = text.filter(|_| expected == len && len <= DIGITS_MAX);
                    assert_eq!(value_of(bytes), text.and_then(|text| text.parse().ok()));
                }
            }
        }
        each_position(b"abc", 0, |at| panic!("found the padding at {at}"));
    }
}
