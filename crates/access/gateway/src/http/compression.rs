//! Compresses JSON responses while they stream. Each chunk is flushed, so no line waits for a later one.

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{TryStreamExt, stream};
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, VARY};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::Body as _;
use std::io::{self, Write};

/// A smaller body fits in TCP's first window, so compressing it saves no round trip.
const BYTES_MIN: u64 = 8 << 10;
/// Compressed between two pauses, in under a millisecond.
const SLICE_BYTES: usize = 64 << 10;
/// The fastest level that builds Huffman codes, which the hexadecimal digits of signatures need.
const LEVEL: Compression = Compression::new(2);

pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).iter().flat_map(HeaderValue::to_str);
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().trim_start_matches(['q', 'Q', '=']).parse::<f32>();
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_ok_and(|weight| weight > 0.0)
    })
}

pub(crate) fn gzip(mut response: Response<Body>) -> Response<Body> {
    let is_small = response.body().size_hint().upper().is_some_and(|bytes| bytes < BYTES_MIN);
    let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if is_small
        || response.status() != StatusCode::OK
        || !kind.is_some_and(|kind| kind.contains("json"))
    {
        return response;
    }
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, ACCEPT_ENCODING.into());
    response.map(|body| {
        let state = (body.into_data_stream(), GzEncoder::new(Vec::new(), LEVEL));
        Body::from_stream(stream::try_unfold(Some(state), next))
    })
}

type State = Option<(BodyDataStream, GzEncoder<Vec<u8>>)>;

/// After an error there is no gzip trailer, so the response does not look complete.
async fn next(state: State) -> io::Result<Option<(Bytes, State)>> {
    let Some((mut chunks, mut encoder)) = state else {
        return Ok(None);
    };
    let Some(chunk) = chunks.try_next().await.map_err(io::Error::other)? else {
        return Ok(Some((encoder.finish()?.into(), None)));
    };
    for slice in chunk.chunks(SLICE_BYTES) {
        encoder.write_all(slice)?;
        if slice.len() == SLICE_BYTES {
            tokio::task::yield_now().await;
        }
    }
    encoder.flush()?;
    Ok(Some((std::mem::take(encoder.get_mut()).into(), Some((chunks, encoder)))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::write::GzDecoder;
    use futures::StreamExt;

    #[test]
    fn negotiation() {
        for (value, accepts) in [
            ("br, GZIP", true),
            ("gzip ; q=0.5", true),
            ("gzip;q=0.0, br", false),
            ("identity", false),
            ("", false),
        ] {
            let headers =
                HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]);
            assert_eq!(accepts_gzip(&headers), accepts, "{value}");
        }
    }

    #[tokio::test]
    async fn each_chunk_arrives_whole_and_only_a_complete_body_ends() {
        let lines = ["first\n".to_owned(), (0..40_000).map(|n| n.to_string()).collect()];
        for fails in [false, true] {
            let chunks = lines
                .clone()
                .map(Ok)
                .into_iter()
                .chain(fails.then(|| Err(io::Error::other("revoked"))));
            let response = Response::builder().header(CONTENT_TYPE, "application/x-ndjson");
            let response = gzip(response.body(Body::from_stream(stream::iter(chunks))).unwrap());
            let mut body = response.into_body().into_data_stream();
            let mut decoder = GzDecoder::new(Vec::new());
            for n in 1..=lines.len() {
                decoder.write_all(&body.next().await.unwrap().unwrap()).unwrap();
                decoder.flush().unwrap();
                assert!(*decoder.get_ref() == lines[..n].concat().into_bytes());
            }
            let end = body.next().await.unwrap();
            assert_eq!(end.is_err(), fails);
            decoder.write_all(&end.unwrap_or_default()).unwrap();
            assert_eq!(decoder.finish().is_err(), fails);
        }
    }
}
