use crate::error::{Error, Kind};

/// How often a read follows the pointer before it reports the file as missing.
const READS_MAX: usize = 8;

/// Runs `read`, which looks up a pointer and reads its file, and retries it if the file is missing.
/// Between the two steps a commit may have moved the pointer and deleted the previous file.
pub async fn again_if_gone<T, F>(read: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 1..READS_MAX {
        match read().await {
            Err(error) if error.kind == Kind::Gone => {}
            done => return done,
        }
    }
    read().await
}

#[cfg(test)]
mod tests {
    use super::super::damaged;
    use super::*;
    use std::cell::Cell;

    /// A load that races with commits must not fail with 404.
    #[tokio::test]
    async fn a_file_that_is_gone_is_looked_up_again() {
        let n_reads = Cell::new(0);
        let read = |gone: usize| {
            n_reads.set(n_reads.get() + 1);
            let is_gone = n_reads.get() <= gone;
            async move { if is_gone { Err(Error::new(Kind::Gone, "gone")) } else { Ok(()) } }
        };
        assert_eq!(again_if_gone(|| read(2)).await, Ok(()));
        assert_eq!(n_reads.replace(0), 3);
        let damaged = again_if_gone(|| read(usize::MAX)).await;
        assert_eq!(damaged.unwrap_err().kind, Kind::Gone);
        assert_eq!(n_reads.get(), READS_MAX);
        let other = || async { Err::<(), _>(damaged_of(Kind::Invalid)) };
        assert_eq!(again_if_gone(other).await.unwrap_err().kind, Kind::Internal);
        assert_eq!(damaged_of(Kind::NoSuchFile).kind, Kind::Gone);
    }

    fn damaged_of(kind: Kind) -> Error {
        damaged(Error::new(kind, "why"))
    }
}
