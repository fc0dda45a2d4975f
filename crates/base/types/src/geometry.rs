use serde::{Deserialize, Serialize};

/// Bytes of a shard under one checksum: the unit in which stored bytes are verified. Every cell but
/// the last of a shard is a multiple of it.
pub const BLOCK_BYTES: usize = 64 * 1024;

/// Data and parity shards of an object: any `data` of the `data + parity` shards give it back.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    derive_more::Display,
)]
#[display("{data}+{parity}")]
pub struct Geometry {
    /// k: at least 1.
    pub data: u8,
    /// m: may be 0.
    pub parity: u8,
}

impl Geometry {
    /// Most shards of an object, and so the widest placement group.
    pub const MAX_WIDTH: u8 = 16;

    /// A geometry, or `None` when it has no data shard or is wider than [`Self::MAX_WIDTH`].
    pub fn new(data: u8, parity: u8) -> Option<Self> {
        let width = data.checked_add(parity)?;
        (data >= 1 && width <= Self::MAX_WIDTH).then_some(Self { data, parity })
    }

    /// Reads `8+4`; `None` for anything that is no geometry.
    pub fn parse(text: &str) -> Option<Self> {
        let (data, parity) = text.split_once('+')?;
        Self::new(data.trim().parse().ok()?, parity.trim().parse().ok()?)
    }

    /// k + m.
    pub fn width(self) -> u8 {
        self.data + self.parity
    }

    /// k as an index.
    pub fn k(self) -> usize {
        usize::from(self.data)
    }

    /// m as an index.
    pub fn m(self) -> usize {
        usize::from(self.parity)
    }

    /// Shards that must be flushed before an acknowledgement, where `most_per_node`
    /// is s and `known_down` is d: `max(k + min(1, m), k + min(s, m) - d)`.
    pub fn write_quorum(self, most_per_node: u8, known_down: u8) -> u8 {
        let floor = self.data + self.parity.min(1);
        let healthy = self.data + self.parity.min(most_per_node);
        floor.max(healthy.saturating_sub(known_down))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let geometry = Geometry::new(8, 4);
        assert_eq!(Geometry::parse("8+4"), geometry);
        assert_eq!(Geometry::parse(&geometry.unwrap().to_string()), geometry);
        for no_geometry in ["", "8", "0+4", "13+4", "8+", "8+-1", "8+4+1", "300+1"] {
            assert_eq!(Geometry::parse(no_geometry), None, "{no_geometry}");
        }
    }

    #[test]
    fn write_quorum_follows_the_promise() {
        let check = |k, m, s, d, w| {
            assert_eq!(Geometry::new(k, m).unwrap().write_quorum(s, d), w, "{k}+{m} s={s} d={d}");
        };
        check(1, 0, 1, 0, 1);
        check(2, 2, 1, 0, 3);
        check(2, 2, 1, 1, 3);
        check(6, 4, 2, 0, 8);
        check(6, 4, 2, 2, 7);
        check(12, 4, 2, 0, 14);
    }
}
