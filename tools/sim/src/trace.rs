use parking_lot::Mutex;
use std::fmt;
use std::time::Duration;

/// Everything that happens in a run, as lines of text with their simulated time. Only their hash is kept: two
/// runs with the same hash were the same.
pub(crate) struct Trace {
    state: Mutex<(blake3::Hasher, u64)>,
    print: bool,
}

impl Trace {
    /// Begins a trace; `print` also writes it to standard output.
    pub(crate) fn new(print: bool) -> Self {
        Self { state: Mutex::new((blake3::Hasher::new(), 0)), print }
    }

    pub(crate) fn note(&self, at: Duration, what: fmt::Arguments<'_>) {
        let line = format!("{:>9.3} {what}\n", at.as_secs_f64() * 1e3);
        let mut state = self.state.lock();
        state.0.update(line.as_bytes());
        state.1 += 1;
        if self.print {
            print!("{line}");
        }
    }

    /// Hash over all lines, and their number.
    pub(crate) fn digest(&self) -> (String, u64) {
        let state = self.state.lock();
        (state.0.finalize().to_hex()[..16].to_owned(), state.1)
    }
}
