use crate::body::{BodyError, BodyStream};
use crate::error::Error;
use crate::limits::{BODY_SPEED_WINDOW, MIN_BODY_BYTES_PER_S};
use crate::progress::receiving;
use bytes::Bytes;
use futures::StreamExt;
use std::time::Duration;
use tokio::time::Instant;

/// A body being received, held to its announced length, to the limit, and to a least speed.
pub(crate) struct Source {
    stream: BodyStream,
    announced: Option<u64>,
    limit: u64,
    idle: Duration,
    received: u64,
    /// How long the client was waited for since its speed was last checked.
    waited: Duration,
    /// Bytes received by then.
    received_at_check: u64,
}

impl Source {
    pub(crate) fn new(
        stream: BodyStream,
        announced: Option<u64>,
        limit: u64,
        idle: Duration,
    ) -> Self {
        Self {
            stream,
            announced,
            limit,
            idle,
            received: 0,
            waited: Duration::ZERO,
            received_at_check: 0,
        }
    }

    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// The next bytes, never none; `None` at the end of a body that has the announced length. Not
    /// cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let requested = Instant::now();
            let next = tokio::time::timeout(self.idle, self.stream.next());
            let Some(item) = receiving(next).await.map_err(|_| BodyError::Idle)? else {
                return self.end();
            };
            let bytes = item?;
            self.received = self.received.saturating_add(bytes.len() as u64);
            if let Some(expected) = self.announced.filter(|a| self.received > *a) {
                return Err(self.wrong_length(expected));
            }
            if self.received > self.limit {
                return Err(Error::TooLarge { limit: self.limit });
            }
            self.check_speed(requested.elapsed())?;
            if !bytes.is_empty() {
                return Ok(Some(bytes));
            }
        }
    }

    /// A client that sends a byte now and then is never idle, and never done.
    fn check_speed(&mut self, waited: Duration) -> Result<(), Error> {
        self.waited += waited;
        if self.waited < BODY_SPEED_WINDOW {
            return Ok(());
        }
        let least = MIN_BODY_BYTES_PER_S * BODY_SPEED_WINDOW.as_secs();
        if self.received - self.received_at_check < least {
            return Err(BodyError::Idle.into());
        }
        self.waited = Duration::ZERO;
        self.received_at_check = self.received;
        Ok(())
    }

    fn end(&self) -> Result<Option<Bytes>, Error> {
        match self.announced {
            Some(expected) if expected != self.received => Err(self.wrong_length(expected)),
            _ => Ok(None),
        }
    }

    fn wrong_length(&self, expected: u64) -> Error {
        Error::WrongLength { expected, got: self.received }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A body in `n` pieces of so many bytes, with a pause before each.
    fn in_pieces(n: usize, len: usize, pause: Duration) -> Source {
        let piece = Bytes::from(vec![7; len]);
        let pieces = futures::stream::iter(vec![piece; n]);
        let paced = pieces.then(move |piece| async move {
            tokio::time::sleep(pause).await;
            Ok(piece)
        });
        Source::new(Box::pin(paced), None, u64::MAX, 60 * SECOND)
    }

    /// Reads to the end, with a pause of its own behind each piece.
    async fn receive(mut source: Source, pause: Duration) -> Result<u64, Error> {
        while source.next().await?.is_some() {
            tokio::time::sleep(pause).await;
        }
        Ok(source.received())
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_is_never_idle_and_never_done_is_given_up() {
        for len in [0, 1, 60 * 1024] {
            let started = Instant::now();
            let received = receive(in_pieces(10_000, len, 59 * SECOND), Duration::ZERO).await;
            assert_eq!(received, Err(Error::Body(BodyError::Idle)), "{len}");
            assert!(started.elapsed() <= BODY_SPEED_WINDOW + 60 * SECOND);
        }
        // It was fast once.
        let mut source = in_pieces(10_000, 1, 59 * SECOND);
        let fast = futures::stream::iter(vec![Ok(Bytes::from(vec![7; 1 << 20])); 100]);
        source.stream = Box::pin(fast.chain(source.stream));
        let started = Instant::now();
        let received = receive(source, Duration::ZERO).await;
        assert_eq!(received, Err(Error::Body(BodyError::Idle)));
        assert!(started.elapsed() <= 2 * (BODY_SPEED_WINDOW + 60 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_line_is_slow_for_hours() {
        let hours = 6 * 3_600;
        let received = receive(in_pieces(hours, 100 * 1024, SECOND), Duration::ZERO).await;
        assert_eq!(received, Ok(hours as u64 * 100 * 1024));
    }

    /// The drives do not keep up: the client can't help it.
    #[tokio::test(start_paused = true)]
    async fn only_the_client_is_held_to_a_speed() {
        let received = receive(in_pieces(100, 10, SECOND), 600 * SECOND).await;
        assert_eq!(received, Ok(1_000));
    }
}
