use crate::error::Error;
use lakeport_types::ByteRange;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeSpec {
    /// From an offset to the end.
    From(u64),
    /// From an offset to another, the last byte included.
    FromTo(u64, u64),
    /// The last bytes.
    Suffix(u64),
}

impl RangeSpec {
    /// The bytes of an object of `size` bytes that are meant.
    pub fn resolve(self, size: u64) -> Result<ByteRange, Error> {
        let range = match self {
            Self::From(first) => ByteRange::new(first, size),
            Self::FromTo(first, last) => {
                ByteRange::new(first, last.saturating_add(1).min(size)).filter(|_| first <= last)
            }
            Self::Suffix(n) => ByteRange::new(size.saturating_sub(n), size),
        };
        range.filter(|r| !r.is_empty()).ok_or(Error::RangeNotSatisfiable { size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_clients() {
        let check = |spec: RangeSpec, size, expected: Option<(u64, u64)>| {
            let got = spec.resolve(size).ok().map(|r| (r.start, r.end));
            assert_eq!(got, expected, "{spec:?} of {size}");
        };
        check(RangeSpec::From(0), 10, Some((0, 10)));
        check(RangeSpec::From(9), 10, Some((9, 10)));
        check(RangeSpec::From(10), 10, None);
        check(RangeSpec::From(0), 0, None);
        check(RangeSpec::FromTo(2, 2), 10, Some((2, 3)));
        check(RangeSpec::FromTo(2, 99), 10, Some((2, 10)));
        check(RangeSpec::FromTo(3, 2), 10, None);
        check(RangeSpec::FromTo(0, u64::MAX), 10, Some((0, 10)));
        check(RangeSpec::FromTo(10, 12), 10, None);
        check(RangeSpec::Suffix(3), 10, Some((7, 10)));
        check(RangeSpec::Suffix(99), 10, Some((0, 10)));
        check(RangeSpec::Suffix(0), 10, None);
        check(RangeSpec::Suffix(3), 0, None);
    }
}
