use std::io;
use std::sync::OnceLock;

/// Whether every flush of an open drive succeeded so far.
///
/// The kernel reports a lost write once, to one caller, and then counts the page as clean; a drive
/// may drop its cache after a failed flush. So a flush that succeeds after one that failed, of
/// whichever file, proves nothing, and here it never happens: the first failure is kept, and every
/// later flush fails with it until the drive is opened again (its owner then checks what it holds).
#[derive(Debug, Default)]
pub(crate) struct SyncHealth {
    failed: OnceLock<String>,
}

impl SyncHealth {
    /// Fails when any flush has failed before.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failed.get() {
            None => Ok(()),
            Some(cause) => {
                Err(io::Error::other(format!("an earlier flush of this drive failed: {cause}")))
            }
        }
    }

    /// Runs a flush of data or of a directory, unless one has failed before.
    pub(crate) fn flush(
        &self,
        what: &'static str,
        flush: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.check()?;
        self.record(what, flush())
    }

    /// Takes note of how a flush ended. A success that comes after another's failure is one no
    /// more.
    pub(crate) fn record(&self, what: &'static str, result: io::Result<()>) -> io::Result<()> {
        if let Err(error) = &result
            && self.failed.set(format!("{what}: {error}")).is_ok()
        {
            tracing::error!(what, %error, "flush failed; the drive accepts no more writes until it is reopened");
        }
        result.and_then(|()| self.check())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel tells a failed write-back once: the second fdatasync of the same file returns
    /// success though the data is gone. Who believes it acknowledges lost writes.
    #[test]
    fn a_failure_is_final() {
        let health = SyncHealth::default();
        health.flush("fdatasync", || Ok(())).unwrap();
        let eio = || Err(io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error()));
        health.flush("fdatasync", eio).unwrap_err();
        let later = health.flush("fdatasync", || Ok(())).unwrap_err();
        assert!(later.to_string().contains("earlier flush"), "{later}");
        // One that was under way when the other failed.
        health.record("fdatasync", Ok(())).unwrap_err();
        health.check().unwrap_err();
    }
}
