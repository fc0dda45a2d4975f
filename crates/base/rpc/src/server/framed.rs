//! Serves a framed connection.

use super::listener::{Admit, Stream};
use crate::frame::Frame;
use crate::framed::{self, IDLE_TIMEOUT, Request};
use crate::sealed::Sealed;
use crate::service::{Caller, Services};
use lakeport_types::NodeId;
use rustls::Side;
use std::io;
use tokio::sync::watch;
use tokio::time::timeout;

/// Returns at the first error, or between two calls once `running` is closed.
pub(super) async fn serve(
    mut stream: Stream,
    node: NodeId,
    (services, admit): (&Services, &Admit),
    mut running: watch::Receiver<()>,
) -> io::Result<()> {
    let check_member =
        || if admit(node) { Ok(()) } else { Err(io::Error::other("not a member of the cluster")) };
    check_member()?;
    timeout(IDLE_TIMEOUT, framed::write(&mut stream, Frame::default())).await??;
    let (socket, tls) = stream.into_inner();
    let mut stream = Sealed::after_tls(socket.into_inner(), &tls, Side::Server)?;
    loop {
        let frame = tokio::select! {
            biased;
            _ = running.changed() => return Ok(()),
            frame = timeout(2 * IDLE_TIMEOUT, stream.read(|| ())) => frame??,
        };
        check_member()?;
        let request = Request::decode(frame.into()).ok_or(io::ErrorKind::InvalidData)?;
        let service = services.get(&request.service).ok_or(io::ErrorKind::NotFound)?;
        let call =
            service.call(Caller::Node(node), &request.method, request.frame, request.allowed);
        let respond = async {
            let response = tokio::select! {
                biased;
                response = call => response.map_err(io::Error::other)?,
                () = stream.closed() => return Err(io::ErrorKind::ConnectionAborted.into()),
            };
            stream.write(response).await
        };
        timeout(request.allowed, respond).await??;
    }
}
