//! Memory for the bodies of requests, and who can take it from others.

use crate::support::{World, new_table};
use axum::body::Body;
use bytes::Bytes;
use http::Request;
use http_body::{Frame, SizeHint};
use lakeport_env::ManualClock;
use lakeport_types::TimestampMs;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// As long as a body may be.
const BYTES: u64 = 32 * 1024 * 1024;

/// A body that is announced, and never comes.
struct Never;

impl http_body::Body for Never {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Pending
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(BYTES)
    }
}

/// A dozen idle connections once kept everybody from committing. It took no secret, and not even the name of an access
/// key.
#[tokio::test]
async fn strangers_take_no_room_from_others() {
    let clock = ManualClock::at(TimestampMs(1_795_132_800_000));
    let world = World::on(Arc::new(clock)).await;
    let signature = format!(
        "AWS4-HMAC-SHA256 Credential=root/20261120/us-east-1/s3tables/aws4_request, \
         SignedHeaders=host;x-amz-date, Signature={}",
        "0".repeat(64)
    );
    let idle = (0..12).flat_map(|_| {
        let form = Request::post("/_iceberg/v1/oauth/tokens");
        let signed = Request::post("/_iceberg/v1/lake/namespaces")
            .header("x-amz-date", "20261120T000000Z")
            .header("authorization", &signature);
        [form, signed].map(|request| world.call(request.body(Body::new(Never)).unwrap()))
    });
    tokio::select! {
        biased;
        _ = futures::future::select_all(idle.map(Box::pin)) => panic!("a body that did not come was read"),
        answer = world.post("/lake/namespaces/n/tables", new_table("t")) => answer.ok(),
    };
}
