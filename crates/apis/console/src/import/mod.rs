//! Imports an uploaded file by running `lakeport table import` as a child process. `table update` and `table remove` run
//! in the same way.
//!
//! A process has limits that no file can exceed, and its failure leaves the node running. It reads the upload from standard
//! input, and reaches the APIs through a private socket, in the name and from the address of whoever is signed in. It holds
//! no credentials, and ends with its request.

mod arguments;
mod process;

use crate::Console;
use crate::response::Refusal;
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, FuturesUnordered, StreamExt};
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use lakeport_gateway::{ConsoleCaller, Dispatch, PathStyle, RequestInfo};
use lakeport_types::RequestId;
use process::{Process, failure};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

const UPLOAD_BYTES_MAX: u64 = 1 << 30;
const TIME_MAX: Duration = Duration::from_mins(30);
/// Spaces before the result keep a load balancer from closing the connection.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
static RUNNING: Semaphore = Semaphore::const_new(2);
/// The page's previous request may still be ending.
const TURN_WAIT: Duration = Duration::from_secs(10);

/// Once it has started, the response has status 200, and the command's JSON result or error.
pub(crate) async fn start(
    console: &Arc<Console>,
    request: Request<Incoming>,
    apis: &Dispatch,
) -> Result<Response, Refusal> {
    let (parts, body) = request.into_parts();
    let request = Request::from_parts(parts, ());
    console.principal(&request).await?;
    if !console.has_csrf_token(&request) {
        return Err(Refusal::cross_origin());
    }
    let arguments = arguments::parse(request.uri().query().unwrap_or_default())?;
    let size =
        body.size_hint().exact().filter(|size| *size <= UPLOAD_BYTES_MAX).ok_or_else(|| {
            let message = "an upload for an import needs a Content-Length of at most 1 GiB";
            Refusal::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "TooLarge",
                message,
                "split the file, or run `lakeport table import`",
            )
        })?;
    let turn = timeout(TURN_WAIT, RUNNING.acquire())
        .await
        .map_err(|_| Refusal::unavailable(&"this node is running two other imports"))?;
    let (process, socket) = Process::spawn(&arguments)
        .map_err(|error| Refusal::unavailable(&format!("the import can't be started: {error}")))?;
    let console = Arc::clone(console);
    let apis = Arc::clone(apis);
    let (uploaded, is_uploaded) = oneshot::channel();
    let mut job = Box::pin(async move {
        let _turn = turn;
        tokio::select! {
            result = process.run(Body::new(body), size, uploaded) => result,
            error = serve(socket, &console, &request, &apis) => failure(&error),
            () = sleep(TIME_MAX) => failure(&"it took longer than 30 minutes"),
        }
    });
    // Proxies stop sending a request when its response begins.
    tokio::select! {
        result = &mut job => return Ok(Json(result).into_response()),
        _ = is_uploaded => {}
    }
    let text = stream::unfold(Some(job), |job| async move {
        let mut job = job?;
        Some(match timeout(KEEP_ALIVE, &mut job).await {
            Ok(result) => (result.to_string(), None),
            Err(_) => (" ".to_owned(), Some(job)),
        })
    });
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(text.map(Ok::<_, Infallible>)))
        .into_response())
}

/// Passes the requests of the process to the APIs, for as long as the session of `origin` is valid.
async fn serve(
    socket: UnixListener,
    console: &Console,
    origin: &Request<()>,
    apis: &Dispatch,
) -> std::io::Error {
    let forward = move |mut request: Request<Incoming>| async move {
        let principal = match console.principal(origin).await {
            Ok(principal) => principal,
            Err(refusal) => return Ok::<_, Infallible>(refusal.into_response()),
        };
        let extensions = request.extensions_mut();
        extensions.insert(ConsoleCaller { principal, api_host: None });
        extensions.insert(PathStyle);
        if let Some(info) = origin.extensions().get::<RequestInfo>() {
            extensions.insert(RequestInfo {
                id: RequestId(console.gateway.random().next_u64()),
                ..*info
            });
        }
        Ok(apis(request).await)
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = socket.accept() => match accepted {
                Ok((stream, _)) => connections.push(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(forward))),
                Err(error) => return error,
            },
            Some(_) = connections.next() => {}
        }
    }
}
