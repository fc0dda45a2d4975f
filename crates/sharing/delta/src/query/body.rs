use crate::api::SharingApi;
use crate::capabilities::Format;
use crate::error::Error;
use crate::ndjson::EndStreamAction;
use crate::observe::Observed;
use async_trait::async_trait;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, stream};
use http::StatusCode;
use lakeport_gateway::Grant;
use std::io;
use std::panic::AssertUnwindSafe;

/// Files written in one go. Bounds the memory of a slow client, and the time that a thread of the
/// runtime signs without a pause.
pub(super) const FILES_PER_CHUNK: usize = 256;

/// The lines of an answer, as they are made.
#[async_trait]
pub(super) trait Lines: Send {
    /// The next ones, about at most so many files, or none yet; `None` behind the last.
    async fn next(&mut self, n_files: usize) -> Result<Option<Vec<u8>>, Error>;

    /// What the URLs in them stand for. The answer ends with it.
    fn grant(&self) -> Grant;

    /// What came of the files that were looked at.
    fn counted(&self) -> Counted;
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Counted {
    pub(super) format: Format,
    pub(super) n_listed: u64,
    /// Left out by hints.
    pub(super) n_pruned: u64,
}

/// An answer whose first lines are there: from now on it can't be refused any more.
pub(crate) struct Prepared {
    pub(super) head: Response<()>,
    pub(super) first: Option<Vec<u8>>,
    pub(super) lines: Box<dyn Lines>,
    /// Whether the client fails a query whose last line has an `errorMessage`.
    pub(super) reports_errors: bool,
}

impl Prepared {
    /// Begins to send it. The stream counts its own end, and is cut when what it rests on is taken back.
    pub(crate) fn send(self, api: &SharingApi, observed: Observed) -> Response {
        observed.count(StatusCode::OK.as_u16());
        metrics::gauge!("lakeport_sharing_streams_in_flight").increment(1.0);
        let grant = self.lines.grant();
        let under = Under { first: self.first, lines: Some(self.lines), observed, is_whole: false };
        let lines = stream::unfold(under, Under::next);
        let lines = api.gateway.watch_grant(lines, grant);
        self.head.map(|()| {
            if self.reports_errors {
                Body::from_stream(with_error_line(lines))
            } else {
                Body::from_stream(lines)
            }
        })
    }
}

/// Turns an error, which is the last item of a stream, into an `endStreamAction`.
fn with_error_line(
    chunks: impl Stream<Item = io::Result<Bytes>>,
) -> impl Stream<Item = io::Result<Bytes>> {
    let mut is_in_line = false;
    chunks.map(move |chunk| {
        let error = match chunk {
            Ok(chunk) => {
                let last = chunk.iter().rfind(|byte| **byte != b' ');
                is_in_line = last.map_or(is_in_line, |last| *last != b'\n');
                return Ok(chunk);
            }
            Err(error) => error,
        };
        let (status, message) = match error.downcast::<Error>() {
            Ok(error) => (error.status, error.message),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                let message = "access to the table was revoked during the response";
                (StatusCode::FORBIDDEN, message.to_owned())
            }
            Err(_) => {
                let message = "the service is temporarily unavailable, try again";
                (StatusCode::SERVICE_UNAVAILABLE, message.to_owned())
            }
        };
        let mut out = Vec::from_iter(is_in_line.then_some(b'\n'));
        let end = EndStreamAction {
            error_message: Some(message),
            http_status_error_code: Some(status.as_u16()),
            ..EndStreamAction::default()
        };
        end.write(&mut out);
        Ok(out.into())
    })
}

/// The body of an answer, whose end is counted whatever it is.
struct Under {
    first: Option<Vec<u8>>,
    lines: Option<Box<dyn Lines>>,
    observed: Observed,
    is_whole: bool,
}

impl Under {
    /// An error ends the stream: an answer that lacks files must never look whole.
    async fn next(mut self) -> Option<(Result<Bytes, Error>, Self)> {
        let lines = self.lines.as_mut()?;
        if let Some(first) = self.first.take() {
            return Some((Ok(first.into()), self));
        }
        let chunk = loop {
            // A remembered table has no pauses of its own. Without one the connection gathers 400 kB
            // before it sends anything, and other requests of this thread wait.
            tokio::task::yield_now().await;
            match next_chunk(lines.as_mut()).await {
                Ok(Some(chunk)) if chunk.is_empty() => {}
                other => break other,
            }
        };
        match chunk {
            Ok(Some(chunk)) => Some((Ok(chunk.into()), self)),
            Ok(None) => {
                let counted = lines.counted();
                let format = counted.format.as_str();
                metrics::counter!("lakeport_sharing_files_listed_total", "format" => format)
                    .increment(counted.n_listed);
                metrics::counter!("lakeport_sharing_files_pruned_total", "format" => format)
                    .increment(counted.n_pruned);
                self.is_whole = true;
                None
            }
            Err(error) => {
                tracing::warn!(%error, "a response was aborted");
                metrics::counter!("lakeport_sharing_streams_aborted_total", "reason" => "server")
                    .increment(1);
                self.lines = None;
                self.is_whole = true;
                Some((Err(error), self))
            }
        }
    }
}

/// A panic would end the task of the connection, with nothing in the log. `lines` is not used after an error.
async fn next_chunk(lines: &mut dyn Lines) -> Result<Option<Vec<u8>>, Error> {
    let chunk = AssertUnwindSafe(lines.next(FILES_PER_CHUNK)).catch_unwind();
    chunk.await.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        tracing::error!(panic = text, "writing a response panicked");
        Err(Error::panicked())
    })
}

impl Drop for Under {
    fn drop(&mut self) {
        metrics::gauge!("lakeport_sharing_streams_in_flight").decrement(1.0);
        if !self.is_whole {
            metrics::counter!("lakeport_sharing_streams_aborted_total", "reason" => "client")
                .increment(1);
        }
        self.observed.finished(StatusCode::OK.as_u16());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Panicking;

    #[async_trait]
    impl Lines for Panicking {
        async fn next(&mut self, _: usize) -> Result<Option<Vec<u8>>, Error> {
            panic!("a bug")
        }

        fn grant(&self) -> Grant {
            unreachable!("only `Prepared::send` asks for it")
        }

        fn counted(&self) -> Counted {
            unreachable!("the body does not end normally")
        }
    }

    #[tokio::test]
    async fn a_panic_ends_the_body_with_an_error() {
        let under = Under {
            first: Some(b"first\n".to_vec()),
            lines: Some(Box::new(Panicking)),
            observed: Observed::begin("query"),
            is_whole: false,
        };
        let chunks: Vec<_> = stream::unfold(under, Under::next).collect().await;
        assert_eq!(chunks, [Ok("first\n".into()), Err(Error::panicked())]);
    }
}
