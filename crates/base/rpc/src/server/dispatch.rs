use crate::error::Refusal;
use crate::frame::{Frame, FrameCodec};
use crate::service::message_bytes_max;
use crate::service::{ALLOWED, CALL, Caller, Frames, GrpcServer, Service, Services, TAKE};
use http::{Request, Response};
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::Duration;
use tonic::body::Body;
use tonic::codec::Streaming;
use tonic::{Request as Message, Response as Answer, Status};

/// What a caller allows who says nothing.
const ALLOWED_DEFAULT: Duration = Duration::from_secs(10);
/// And the most that anybody is allowed: a stream of shards lasts as long as the slowest upload. One
/// whose other end is gone is found out by the connection.
const ALLOWED_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Answers one request of a caller.
pub(super) async fn answer(
    services: &Services,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let mut words = path.trim_start_matches('/').split('/');
    let kind = words.next();
    let name = words.next();
    let method = words.next();
    let (Some(kind), Some(name), Some(method)) = (kind, name, method) else {
        return refuse(&path);
    };
    let Some(service) = services.get(name) else {
        // A node that starts offers its services one after the other.
        return Status::from(Refusal::NotNow(format!("service {name} has not started yet")))
            .into_http();
    };
    if !service.admits_joining()
        && let Err(refusal) = caller.member()
    {
        return Status::from(refusal).into_http();
    }
    let method = method.to_owned();
    let mut grpc = GrpcServer::new(FrameCodec)
        .max_decoding_message_size(message_bytes_max())
        .max_encoding_message_size(message_bytes_max());
    match kind {
        CALL => {
            let serve = tower::service_fn(|message: Message<Frame>| {
                let service = Arc::clone(&service);
                let method = method.clone();
                async move { call(service, caller, method, message).await }
            });
            grpc.unary(serve, request).await
        }
        TAKE => {
            let serve = tower::service_fn(|message: Message<Streaming<Frame>>| {
                let service = Arc::clone(&service);
                let method = method.clone();
                async move { take(service, caller, method, message).await }
            });
            grpc.client_streaming(serve, request).await
        }
        _ => refuse(&path),
    }
}

fn refuse(path: &str) -> Response<Body> {
    Status::from(Refusal::NotUnderstood(format!("unknown path {path}"))).into_http()
}

async fn call(
    service: Arc<dyn Service>,
    caller: Caller,
    method: String,
    message: Message<Frame>,
) -> Result<Answer<Frame>, Status> {
    let allowed = allowed(&message);
    let work = service.call(caller, &method, message.into_inner(), allowed);
    finish(allowed, work).await
}

async fn take(
    service: Arc<dyn Service>,
    caller: Caller,
    method: String,
    message: Message<Streaming<Frame>>,
) -> Result<Answer<Frame>, Status> {
    let allowed = allowed(&message);
    let frames = Frames::of_wire(message.into_inner());
    let work = service.take(caller, &method, frames, allowed);
    finish(allowed, work).await
}

/// Waits as long as the caller does: nobody would take a later answer.
async fn finish(
    allowed: Duration,
    work: impl Future<Output = Result<Frame, Refusal>>,
) -> Result<Answer<Frame>, Status> {
    match tokio::time::timeout(allowed, work).await {
        Ok(Ok(frame)) => Ok(Answer::new(frame)),
        Ok(Err(refusal)) => Err(refusal.into()),
        Err(_) => Err(Status::deadline_exceeded("the caller's deadline has passed")),
    }
}

fn allowed<T>(message: &Message<T>) -> Duration {
    let text = message.metadata().get(ALLOWED);
    let ms = text.and_then(|value| value.to_str().ok()?.parse().ok());
    ms.map_or(ALLOWED_DEFAULT, Duration::from_millis).min(ALLOWED_MAX)
}
