//! Fuzz targets for the parsers that we wrote; `make fuzz` runs them under libFuzzer.
//!
//! A target fails by a panic, an arithmetic overflow, a timeout or too much memory. Each starts from valid inputs that
//! it generates itself.

mod avro;
mod extent;
mod hints;
mod jwt;
mod sigv4;

/// A parser, and inputs to start from.
pub struct Target {
    /// As `make fuzz TARGETS=` takes it.
    pub name: &'static str,
    /// Parses an input, and returns whether it was accepted.
    pub run: fn(&[u8]) -> bool,
    /// Inputs that are accepted.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub const TARGETS: [Target; 5] =
    [avro::TARGET, extent::TARGET, hints::TARGET, jwt::TARGET, sigv4::TARGET];

#[cfg(test)]
mod tests {
    use super::TARGETS;

    /// A seed that is refused would leave the fuzzer at the parser's first check.
    #[test]
    fn seeds_are_accepted_and_garbage_is_not() {
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            for (n, seed) in seeds.iter().enumerate() {
                assert!((target.run)(seed), "{} seed {n}", target.name);
            }
            assert!(!(target.run)(b"\xff\xfe garbage"), "{}", target.name);
        }
    }
}
