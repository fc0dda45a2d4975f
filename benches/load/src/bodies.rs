//! What is in the objects: bytes that can't be compressed, different from key to key and known to
//! the reader, at no cost while the clock runs.

/// Bodies begin at one of this many places of the pool.
const PLACES: u64 = 1 << 16;

pub(crate) struct Bodies {
    pool: Vec<u8>,
    size: usize,
    /// SHA-256 of bodies, where payloads are signed: few places then, hashed beforehand.
    hashes: Vec<String>,
}

impl Bodies {
    pub(crate) fn new(size: usize, hashed: bool) -> Self {
        let mut pool = vec![0; size + usize::try_from(PLACES).expect("small")];
        let mut x = 0x9e37_79b9_7f4a_7c15u64;
        for chunk in pool.chunks_mut(8) {
            x ^= x << 13;
            x ^= x >> 7;
            x ^= x << 17;
            chunk.copy_from_slice(&x.to_le_bytes()[..chunk.len()]);
        }
        let mut bodies = Self { pool, size, hashes: Vec::new() };
        if hashed {
            // With a signed payload every key has the same body.
            bodies.hashes = vec![crate::sign::sha256_hex(bodies.of(0))];
        }
        bodies
    }

    /// The body of key number `n`.
    pub(crate) fn of(&self, n: u64) -> &[u8] {
        let place =
            if self.hashes.is_empty() { n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48 } else { 0 };
        let from = usize::try_from(place % PLACES).expect("small");
        &self.pool[from..from + self.size]
    }

    /// What the signature says of the payload.
    pub(crate) fn payload(&self) -> &str {
        self.hashes.first().map_or(crate::sign::UNSIGNED, String::as_str)
    }
}
