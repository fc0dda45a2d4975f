/// Bytes `[start, end)` of something. May be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ByteRange {
    /// First byte.
    pub start: u64,
    /// One past the last byte; not below `start`.
    pub end: u64,
}

impl ByteRange {
    /// The bytes `[start, end)`; `None` when `end < start`.
    pub fn new(start: u64, end: u64) -> Option<Self> {
        (start <= end).then_some(Self { start, end })
    }

    /// All of something `len` bytes long.
    pub fn all(len: u64) -> Self {
        Self { start: 0, end: len }
    }

    /// Number of bytes.
    pub fn len(self) -> u64 {
        self.end - self.start
    }

    pub fn is_empty(self) -> bool {
        self.end == self.start
    }
}
