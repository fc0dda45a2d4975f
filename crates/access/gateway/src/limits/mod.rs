//! Limits on what recipients may use of this node: requests per second, concurrent requests and bytes per second, for each
//! token, each recipient and all of them together. Nodes don't share their counts.
//!
//! An API request over a limit gets 429 at once, which clients retry. A file read waits for its permit instead, and bytes are
//! paced, because the Python client fails the whole read on a 429 for a file.
//!
//! Whatever these limits are, recipients share the node's connections, [`downloads`] and [`request_memory`] fairly. Their
//! requests, and those of users, then pass [`admission`], which protects the node itself.
//!
//! **Invariant:** only authenticated requests are counted against a recipient, and failed attempts never affect a request
//! with valid credentials.

mod admission;
mod body;
mod bucket;
mod downloads;
mod guesses;
mod ledger;
mod party;
mod policy;
mod refusal;
mod request_memory;

pub use admission::{Arrival, RequestBody, RequestClass, Ticket};
pub(crate) use party::respond_for;
pub(crate) use refusal::{Refusal, overloaded};
pub(crate) use request_memory::Received;

use crate::files::grant::Grant;
use crate::gateway::{Gateway, GatewaySettings};
use crate::http::channel::Channel;
use crate::http::panics::ErrorFormat;
use crate::http::request::Ingress;
use admission::Admission;
use axum::body::Body;
use downloads::{DownloadSlot, Downloads};
use futures::future::BoxFuture;
use guesses::Guesses;
use http::Response;
use http_body::Body as _;
use ledger::Ledger;
use parking_lot::Mutex;
use policy::{Policies, Policy};
use request_memory::RequestMemory;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

/// Longest wait of a request before it is refused. The HTTP clients of delta-rs and of the AWS SDKs give up after 30 s.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// File reads of one token that may wait for a limit. It is far above the tasks that a Spark job runs against one node.
const WAITERS_MAX: usize = 1_024;
/// How often the first waiting file read of a token tries again.
const RETRY_EVERY: Duration = Duration::from_millis(5);

pub(crate) struct Limiter {
    ledger: Mutex<Ledger>,
    policies: Policies,
    guesses: Guesses,
    admission: Admission,
    downloads: Downloads,
    pub(crate) request_memory: RequestMemory,
}

impl Limiter {
    pub(crate) fn new(settings: &GatewaySettings) -> Self {
        Self {
            ledger: Mutex::new(Ledger::new(Instant::now())),
            policies: Policies::default(),
            guesses: Guesses::default(),
            admission: Admission::default(),
            downloads: Downloads::new(settings.recipient_downloads_max.unwrap_or(usize::MAX)),
            request_memory: RequestMemory::new(settings.recipient_body_bytes.unwrap_or(usize::MAX)),
        }
    }
}

/// A request that counts against concurrency limits until this is dropped.
struct Admitted {
    gateway: Arc<Gateway>,
    policy: Policy,
    download: Option<DownloadSlot>,
}

impl Admitted {
    fn waits_for_client(&self, waits: bool) {
        if let Some(download) = &self.download {
            download.waits_for_client(waits);
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.gateway.limiter.ledger.lock().release(&self.policy);
    }
}

impl Gateway {
    /// Runs the handler of a recipient's API request within the limits of its token.
    pub(crate) async fn limit_request(
        self: &Arc<Self>,
        token: Uuid,
        format: ErrorFormat,
        handler: BoxFuture<'_, Response<Body>>,
    ) -> Response<Body> {
        let policy = self.limit_policy(token).await;
        let admitted = match count_connection(&policy).and_then(|()| self.try_admit(policy)) {
            Ok(admitted) => admitted,
            Err(refusal) => return refusal.response(format),
        };
        let response = handler.await;
        // Such a body is in memory, so the request is over.
        if response.body().size_hint().exact().is_some() && policy.piece_bytes().is_none() {
            return response;
        }
        response.map(|inner| body::limited(inner, admitted, None))
    }

    /// Runs the handler of a read of a shared file within the limits of the grant's token. Refusals have the format of S3.
    pub fn limit_file_read<'a>(
        self: &'a Arc<Self>,
        grant: Grant,
        method: &http::Method,
        ingress: Ingress,
        arrival: Arrival,
        handler: BoxFuture<'a, Response<Body>>,
    ) -> BoxFuture<'a, Response<Body>> {
        let format = ErrorFormat::of(method, None);
        let is_get = method == http::Method::GET;
        let class = if is_get { RequestClass::Download } else { RequestClass::Metadata };
        Box::pin(async move {
            let (mut admitted, mut has_waited) = match self.admit_soon(grant.token_id).await {
                Ok(admitted) => admitted,
                Err(refusal) => return refusal.response(format),
            };
            let party = admitted.policy.party();
            if is_get {
                let downloads = &self.limiter.downloads;
                admitted.download = downloads.try_take(&party);
                if admitted.download.is_none() {
                    let is_public = ingress == Ingress::Public;
                    count_delay(if is_public { "public_downloads" } else { "downloads" });
                    admitted.download = downloads.take(&party, arrival.wait_max()).await;
                    has_waited = true;
                }
                if admitted.download.is_none() {
                    return refusal::overloaded(format);
                }
            }
            let admission = &self.limiter.admission;
            let tenant = admission.tenant(&party);
            let Some(ticket) = admission.enter(class, tenant, arrival).await else {
                return refusal::overloaded(format);
            };
            // The grant was verified before the wait.
            if (has_waited || ticket.has_waited())
                && let Err(error) = self.check_grant(&grant).await
            {
                return refusal::revoked(&error, format);
            }
            let response = ticket.respond(party.clone().scope(handler).await);
            if response.body().is_end_stream() {
                return response;
            }
            admitted.waits_for_client(true);
            let response = response.map(|inner| body::limited(inner, admitted, Some(grant)));
            respond_for(party, None, response)
        })
    }

    /// Records that a secret from this address was found to be wrong. `attempt` identifies the
    /// secret. If the address has tried too many, the error is the time for `Retry-After`, in whole
    /// seconds.
    pub fn refused_guess(&self, address: IpAddr, attempt: &[u8]) -> Result<(), Duration> {
        let guesses = &self.limiter.guesses;
        guesses.refused(address, attempt, Instant::now())
    }

    fn try_admit(self: &Arc<Self>, policy: Policy) -> Result<Admitted, Refusal> {
        self.limiter.ledger.lock().admit(&policy, Instant::now())?;
        Ok(Admitted { gateway: Arc::clone(self), policy, download: None })
    }

    /// Admits a file read as soon as the limits allow, in the order of arrival. Also returns whether it had to wait.
    async fn admit_soon(self: &Arc<Self>, token: Uuid) -> Result<(Admitted, bool), Refusal> {
        let policy = self.limit_policy(token).await;
        count_connection(&policy)?;
        let queue = self.limiter.ledger.lock().queue(token, Instant::now());
        let mut refusal = Refusal::Busy;
        if let Ok(_first) = queue.try_lock() {
            match self.try_admit(policy) {
                Ok(admitted) => return Ok((admitted, false)),
                Err(refused) => refusal = refused,
            }
        }
        if Arc::strong_count(&queue) > WAITERS_MAX {
            return Err(refusal);
        }
        let wait = async {
            let _first = queue.lock().await;
            let mut is_counted = false;
            loop {
                match self.try_admit(self.limit_policy(token).await) {
                    Ok(admitted) => return admitted,
                    Err(refused) => refusal = refused,
                }
                if !std::mem::replace(&mut is_counted, true) {
                    count_delay(refusal.labels().1);
                }
                sleep(RETRY_EVERY).await;
            }
        };
        let admitted = timeout(WAIT_MAX, wait).await;
        admitted.map(|admitted| (admitted, true)).map_err(|_| refusal)
    }
}

/// Counts the connection of the current request for its recipient.
fn count_connection(policy: &Policy) -> Result<(), Refusal> {
    let is_counted = Channel::current().is_none_or(|channel| channel.count_for(&policy.party()));
    is_counted.then_some(()).ok_or(Refusal::Connections)
}

fn count_delay(limit: &'static str) {
    metrics::counter!("lakeport_sharing_delays_total", "limit" => limit).increment(1);
}
