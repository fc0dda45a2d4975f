//! Calls that nobody waits for any more.

use crate::support::{LONG, THERE, authority, caller, node};
use async_trait::async_trait;
use lakeport_rpc::{Caller, Frame, Lane, Refusal, Server, ServerSettings, Service, Services};
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;
use tokio::sync::Notify;

/// Answers when it is told to, and can be made to stand still.
struct WaitingService {
    may_answer: Arc<Notify>,
    stands_still: parking_lot::Mutex<mpsc::Receiver<()>>,
    is_still: Arc<Notify>,
}

#[async_trait]
impl Service for WaitingService {
    async fn call(
        &self,
        _: Caller,
        method: &str,
        frame: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        match method {
            "wait" => self.may_answer.notified().await,
            "stop" => {
                self.is_still.notify_one();
                // All of the process: it has one thread.
                let _ = self.stands_still.lock().recv();
            }
            _ => {}
        }
        Ok(frame)
    }
}

/// A node stood still for a moment, and readers sought their bytes elsewhere. When it went on it found so many calls given
/// up that it closed the connection, and with it ended the writes of others.
#[tokio::test(flavor = "multi_thread")]
async fn many_calls_given_up_end_no_other() {
    let authority = authority();
    let (go_on, stands_still) = mpsc::channel();
    let may_answer = Arc::new(Notify::new());
    let is_still = Arc::new(Notify::new());
    let service = Arc::new(WaitingService {
        may_answer: Arc::clone(&may_answer),
        stands_still: parking_lot::Mutex::new(stands_still),
        is_still: Arc::clone(&is_still),
    });
    let process =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let tls = node(THERE, &authority);
    let bound = process.spawn(async move {
        let services = Services::default();
        services.add("patient", service);
        let here = "127.0.0.1:0".parse().unwrap();
        let admit = Arc::new(|_| true);
        let server = Server::bind(here, ServerSettings::default(), tls, services, admit);
        let server = server.await.unwrap();
        let address = server.address().unwrap();
        tokio::spawn(server.serve(std::future::pending()));
        address
    });
    let peers = caller(&authority, bound.await.unwrap());
    let call = |method: &'static str| {
        let peers = Arc::clone(&peers);
        async move {
            let request = Frame::of("word");
            let service = "patient";
            peers.call(THERE, Lane::Calls, service, method, request, LONG).await
        }
    };
    call("echo").await.unwrap();
    let waits = tokio::spawn(call("wait"));
    let stops = tokio::spawn(call("stop"));
    is_still.notified().await;
    let given_up = (0..200).map(|_| tokio::time::timeout(Duration::from_millis(50), call("echo")));
    let given_up = futures::future::join_all(given_up).await;
    assert!(given_up.iter().all(Result::is_err), "it stands still");
    go_on.send(()).unwrap();
    stops.await.unwrap().unwrap();
    may_answer.notify_one();
    let answer = tokio::time::timeout(LONG, waits).await;
    assert_eq!(answer.unwrap().unwrap(), Ok(Frame::of("word")));
    process.shutdown_background();
}
