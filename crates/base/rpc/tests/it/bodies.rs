//! Frames with large bodies, as snapshots travel.

use crate::support::{LONG, THERE, authority, caller, process};
use bytes::Bytes;
use lakeport_rpc::{Frame, Lane};
use std::net::SocketAddr;

#[tokio::test]
async fn a_body_comes_back_as_it_left() {
    let authority = authority();
    let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
    let (_running, address) = process(&authority, anywhere).await;
    let peers = caller(&authority, address);
    for len in [0, 1, 4_096, 1 << 20, (4 << 20) + 7] {
        let frame = Frame {
            head: Bytes::from_static(b"head"),
            body: (0..=250u8).cycle().take(len).collect(),
        };
        for lane in [Lane::Bulk, Lane::Calls] {
            let service = "echo";
            let method = "any";
            let answer = peers.call(THERE, lane, service, method, frame.clone(), LONG).await;
            assert!(answer.unwrap() == frame, "{lane:?}, {len} bytes");
        }
    }
}
