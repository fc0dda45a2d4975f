//! Whom the APIs are told that a request comes from.

use axum::body::Body;
use http::Response;
use lakeport_env::SeededRandom;
use lakeport_gateway::{
    Dispatch, Listener, ListenerSettings, RequestInfo, Shutdown, TrustedProxies,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

struct Server {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
}

/// A listener that trusts these networks and answers with what it knows of the client.
fn serve(trusted: &[&str]) -> Server {
    let networks: Vec<String> = trusted.iter().map(|n| (*n).to_owned()).collect();
    let settings = ListenerSettings {
        trusted_proxies: TrustedProxies::new(&networks).unwrap(),
        ..ListenerSettings::default()
    };
    let anywhere = ([127, 0, 0, 1], 0).into();
    let random = Arc::new(SeededRandom::new(1));
    let listener = Listener::bind(anywhere, settings, None, random).unwrap();
    let address = listener.address().unwrap();
    let dispatch: Dispatch = Arc::new(|request| {
        let info = request.extensions().get::<RequestInfo>().copied().unwrap();
        let told = format!("{} secure={}", info.remote, info.secure);
        Box::pin(async move { Response::new(Body::from(told)) })
    });
    let (stop, shutdown) = Shutdown::new();
    let serving = tokio::spawn(listener.serve(dispatch, shutdown));
    Server { address, stop, serving }
}

/// What comes back for bytes that are sent piece by piece: the last line of an answer, or nothing.
async fn send(server: &Server, pieces: &[&[u8]]) -> String {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for piece in pieces {
        // Whoever is cut off learns it here or below.
        if stream.write_all(piece).await.is_err() {
            return String::new();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut answer = String::new();
    let _ = stream.read_to_string(&mut answer).await;
    answer.lines().last().unwrap_or_default().to_owned()
}

const ASK: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
const FIRST: &[u8] = b"PROXY TCP4 203.0.113.7 10.0.0.1 4711 9000\r\n";
const SECOND: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xcb\0\x71\x08\x7f\0\0\x01\x12\x67\x23\x28";

fn forwarded(by: &str) -> Vec<u8> {
    let head = "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\nx-forwarded-proto: https\r\n";
    format!("{head}x-forwarded-for: {by}\r\n\r\n").into_bytes()
}

#[tokio::test]
async fn a_trusted_proxy_names_the_client() {
    let server = serve(&["10.0.0.0/8", "127.0.0.0/8"]);
    let here = "127.0.0.1 secure=false";
    assert_eq!(send(&server, &[ASK]).await, here);
    assert_eq!(send(&server, &[&ASK[..1], &ASK[1..]]).await, here);
    let first = "203.0.113.7 secure=false";
    assert_eq!(send(&server, &[FIRST, ASK]).await, first);
    assert_eq!(
        send(&server, &[&FIRST[..3], &FIRST[3..30], &[&FIRST[30..], ASK].concat()]).await,
        first
    );
    let second = "203.0.113.8 secure=false";
    assert_eq!(send(&server, &[&[SECOND, ASK].concat()]).await, second);
    assert_eq!(send(&server, &[&SECOND[..20], &SECOND[20..], ASK]).await, second);
    let requested = forwarded("192.0.2.1, 203.0.113.9, 10.0.0.3");
    assert_eq!(send(&server, &[&requested]).await, "203.0.113.9 secure=true");
    // Behind a proxy that passes bytes on, headers are the client's own.
    assert_eq!(send(&server, &[FIRST, &requested]).await, first);
}

#[tokio::test]
async fn nobody_else_does() {
    for trusted in [&[][..], &["10.0.0.0/8"]] {
        let server = serve(trusted);
        let requested = forwarded("203.0.113.9");
        assert_eq!(send(&server, &[&requested]).await, "127.0.0.1 secure=false");
        for header in [FIRST, SECOND] {
            let answer = send(&server, &[header, ASK]).await;
            assert!(!answer.contains("secure"), "{answer}");
        }
    }
}

#[tokio::test]
async fn a_malformed_header_ends_the_connection() {
    let server = serve(&["127.0.0.1"]);
    let bad = b"PROXY TCP4 nobody 10.0.0.1 4711 9000\r\n";
    assert_eq!(send(&server, &[bad, ASK]).await, "");
}

/// Balancers open connections before they need them.
#[tokio::test]
async fn a_stop_does_not_wait_for_connections_that_say_nothing() {
    let server = serve(&["127.0.0.1"]);
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    assert_ne!(send(&server, &[ASK]).await, "");
    server.stop.send(true).unwrap();
    let stopped = tokio::time::timeout(Duration::from_secs(5), server.serving);
    stopped.await.unwrap().unwrap();
    assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
}
