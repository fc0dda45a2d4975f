//! Further clients get their work, and report its outcome, through objects in the test's bucket. They need no open port.

use super::load::{GRACE, Operation, Outcome, Work};
use super::nodes::Nodes;
use crate::api::json_body;
use crate::s3::{Request, S3};
use crate::{ClientError, Output};
use futures::future::try_join_all;
use lakeport_diagnostics::Advice;
use object_store::PutMode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_EVERY: Duration = Duration::from_millis(100);
const JOIN_TIME: Duration = Duration::from_secs(600);
/// The object with the number of clients. The test is over when it is gone.
const CLIENTS: &str = "clients";

pub(super) struct Board {
    pub(super) s3: S3,
    pub(super) bucket: String,
}

impl Board {
    async fn post(&self, key: &str, value: &impl Serialize) -> Result<(), ClientError> {
        self.s3.put(&self.bucket, key, json_body(value)?.into(), PutMode::Create).await
    }

    async fn wait_for<T: DeserializeOwned>(
        &self,
        key: &str,
        time: Duration,
    ) -> Result<T, ClientError> {
        let get = Request::new(reqwest::Method::GET, &format!("{}/{key}", self.bucket));
        let deadline = Instant::now() + time;
        loop {
            match self.s3.send(&get).await {
                Err(error) if error.code() == "NoSuchKey" && Instant::now() < deadline => {
                    sleep(POLL_EVERY).await
                }
                Err(error) if error.exit_code() == 5 => {
                    return Err(ClientError::job_failed(
                        "the speed test",
                        format!("it is over, or a client did not send '{key}' in time"),
                    ));
                }
                response => return self.s3.store().json(response?).await,
            }
        }
    }

    pub(super) async fn gather(&self, n_clients: u8, out: Output) -> Result<(), ClientError> {
        self.post(CLIENTS, &n_clients).await?;
        for client in 1..n_clients {
            out.warn(Advice::WaitingForClient, format!("waiting for client {} of {n_clients}: run `lakeport admin speedtest ALIAS --join {}`", client + 1, self.bucket));
            self.wait_for::<()>(&format!("joined/{client}"), JOIN_TIME).await?;
        }
        Ok(())
    }

    /// Deals the tasks to all clients, of which this is the first.
    pub(super) async fn run(
        &self,
        work: &Work,
        n_clients: u8,
        nodes: &Nodes,
    ) -> Result<Vec<Outcome>, ClientError> {
        let mut parts = work.tasks.chunks(work.tasks.len().div_ceil(n_clients.into()).max(1));
        let all = (0..n_clients).map(|client| {
            let own = Work { tasks: parts.next().unwrap_or_default().to_vec(), ..*work };
            async move {
                if client == 0 {
                    return Ok(own.run(nodes).await);
                }
                self.post(&format!("work/{client}/{}", own.operation), &own).await?;
                self.wait_for(
                    &format!("outcome/{client}/{}", own.operation),
                    own.duration + 2 * GRACE,
                )
                .await
            }
        });
        try_join_all(all).await
    }

    /// Takes the first free number, and does that client's work.
    pub(super) async fn join(&self, nodes: &Nodes, out: Output) -> Result<(), ClientError> {
        for client in 1..self.wait_for::<u8>(CLIENTS, Duration::ZERO).await? {
            match self.post(&format!("joined/{client}"), &()).await {
                Err(error) if error.exit_code() == 6 => continue,
                joined => joined?,
            }
            let mut patience = JOIN_TIME;
            for operation in Operation::ALL {
                let work: Work =
                    self.wait_for(&format!("work/{client}/{operation}"), patience).await?;
                out.note(&format!("Measuring: {operation}"));
                patience = JOIN_TIME + 2 * work.duration;
                tokio::select! {
                    outcome = work.run(nodes) => self.post(&format!("outcome/{client}/{operation}"), &outcome).await?,
                    ended = self.until_over() => return ended,
                }
            }
            return Ok(());
        }
        Err(ClientError::usage(
            "the speed test has all its clients",
            "start it again with more --clients",
        ))
    }

    async fn until_over(&self) -> Result<(), ClientError> {
        loop {
            sleep(5 * POLL_EVERY).await;
            self.wait_for::<u8>(CLIENTS, Duration::ZERO).await?;
        }
    }
}
