//! Admission control: keeps the work in progress near what the cluster completes, queues a little more fairly between
//! principals, and refuses the rest on arrival. `docs/internals/adr/0028-admission-control.md` has the reasons.
//!
//! **Invariant:** a refused request has changed nothing, and an admitted one is never refused or cut off here.

mod bodies;
mod gate;
mod precedence;
#[cfg(test)]
mod tests;

pub use bodies::RequestBody;

use super::{WAIT_MAX, count_delay, refusal};
use crate::authn::principal::Principal;
use crate::gateway::Gateway;
use crate::http::panics::ErrorFormat;
use axum::body::Body;
use futures::FutureExt;
use futures::future::BoxFuture;
use gate::{Config, Gate, Overload, TURN, TenantId, TicketId};
use http::{Method, Response};
use http_body::Body as _;
use lakeport_fair_queue::Party;
use lakeport_jobs::JobSet;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_object::Engine;
use lakeport_settings::{ADMISSION_CONCURRENCY, ADMISSION_MAX_DELAY, SHARING_FAIR_SCHEDULING};
use lakeport_worker::Supervisor;
use parking_lot::Mutex;
use precedence::{Precedence, Preceding};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often settings and links are read, leases end, and a blocked queue sends a probe.
const TICK: Duration = Duration::from_millis(200);
/// The default of `admission.concurrency`, for each CPU. It keeps them busy while most requests wait
/// for drives or other nodes.
const CONCURRENCY_PER_CPU: usize = 16;
/// Uploads get no more than this for each drive. A hard disk needs about four seconds for its part of so many small ones.
const UPLOADS_PER_DRIVE: usize = 16;
/// Downloads get at least this for each drive, so that few CPUs keep many disks busy.
const DOWNLOADS_PER_DRIVE: usize = 4;
/// The bodies in the queue of a class may hold this part of the node's memory.
const QUEUE_MEMORY_PART: usize = 64;
/// Room for several of the largest XML documents.
const QUEUE_BYTES_MIN: usize = 32 << 20;
/// Longest wait of a read of a file URL. The Python and Spark clients wait for five minutes, but most proxies for one.
const FILE_URL_WAIT_MAX: Duration = Duration::from_secs(55);

/// What decides, besides its class and its principal, whether a request may be queued.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    /// What was read of its body, which stays in memory while it waits.
    buffered_bytes: usize,
    is_file_url: bool,
    /// Whether it is a recipient's request to a table API.
    is_query: bool,
}

impl Arrival {
    /// It is queued whatever the expected delay, because the Python client and Delta Kernel don't retry a file read.
    pub(crate) const FILE_URL: Self =
        Self { buffered_bytes: 0, is_file_url: true, is_query: false };

    pub(super) fn wait_max(self) -> Duration {
        if self.is_file_url { FILE_URL_WAIT_MAX } else { WAIT_MAX }
    }
}

/// Each class has its own limit and queue, so that cheap requests neither wait behind expensive ones nor raise their limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    Download,
    Upload,
    /// All other S3 requests.
    Metadata,
    /// Delta Sharing and the Iceberg catalog.
    Table,
}

impl RequestClass {
    const ALL: [Self; 4] = [Self::Download, Self::Upload, Self::Metadata, Self::Table];

    fn label(self) -> &'static str {
        match self {
            Self::Download => "download",
            Self::Upload => "upload",
            Self::Metadata => "metadata",
            Self::Table => "table",
        }
    }

    fn default_concurrency(self, cpus: usize, n_drives: usize) -> usize {
        let of_cpus = CONCURRENCY_PER_CPU * cpus.max(1);
        match self {
            Self::Download => of_cpus.max(DOWNLOADS_PER_DRIVE * n_drives),
            Self::Upload => of_cpus.min(UPLOADS_PER_DRIVE * n_drives.max(2)),
            Self::Metadata | Self::Table => of_cpus,
        }
    }

    fn refusals(self, why: Overload) -> metrics::Counter {
        metrics::counter!("lakeport_admission_refused_total", "class" => self.label(), "reason" => why.label())
    }
}

/// Admits everything until [`Gateway::start_admission`] is called.
pub(super) struct Admission {
    gates: [Arc<Mutex<Gate>>; 4],
    precedence: Precedence,
    hasher: RandomState,
}

impl Default for Admission {
    fn default() -> Self {
        let gates =
            RequestClass::ALL.map(|class| Arc::new(Mutex::new(Gate::new(class, Instant::now()))));
        Self { gates, precedence: Precedence::default(), hasher: RandomState::new() }
    }
}

impl Admission {
    fn gate(&self, class: RequestClass) -> &Arc<Mutex<Gate>> {
        &self.gates[class as usize]
    }

    pub(super) fn tenant(&self, party: &Party) -> TenantId {
        self.hasher.hash_one(party)
    }

    /// Called before each piece of a response to a recipient.
    pub(super) async fn give_way(&self, recipient: &Party) {
        self.precedence.give_way(self.tenant(recipient)).await;
    }

    /// Waits for a slot; `None` is a refusal. Cancel safe.
    pub(super) async fn enter(
        &self,
        class: RequestClass,
        tenant: TenantId,
        arrival: Arrival,
    ) -> Option<Ticket> {
        let refuse = |why| class.refusals(why).increment(1);
        let gate = Arc::clone(self.gate(class));
        let arrived = Instant::now();
        let decided = gate.lock().arrive(tenant, arrival, arrived);
        let (id, turn) = decided.map_err(refuse).ok()?;
        let mut ticket = Ticket {
            gate,
            id,
            class,
            began: arrived,
            has_waited: false,
            has_response: false,
            is_query: arrival.is_query,
            is_only_query: false,
            precedence: None,
        };
        if let Some(mut turn) = turn {
            if arrival.is_query {
                count_delay("fairness");
            }
            // Nothing else notices when a turn is over.
            let recheck = if arrival.is_query { TURN } else { arrival.wait_max() };
            while timeout(recheck, &mut turn).await.is_err() {
                if arrived.elapsed() >= arrival.wait_max() {
                    refuse(Overload::TimedOut);
                    return None;
                }
                ticket.gate.lock().dispatch(Instant::now());
            }
            (ticket.began, ticket.has_waited) = (Instant::now(), true);
            metrics::histogram!("lakeport_admission_wait_seconds", "class" => class.label())
                .record(ticket.began - arrived);
        }
        ticket.is_only_query = arrival.is_query && ticket.gate.lock().has_one_query(tenant);
        if ticket.is_only_query {
            ticket.precedence = self.precedence.begin(tenant, ticket.began);
        }
        Some(ticket)
    }

    fn tick(&self, class: RequestClass, config: Option<Config>, link_delay: Duration) {
        let mut gate = self.gate(class).lock();
        let now = Instant::now();
        gate.tick(config, link_delay, now);
        let limit = config.map_or(0, |_| gate.limit(now));
        let counts = gate.counts();
        let link_delay = gate.link_delay();
        let class = class.label();
        drop(gate);
        metrics::gauge!("lakeport_admission_limit", "class" => class).set(limit as f64);
        metrics::gauge!("lakeport_admission_network_delay_seconds", "class" => class)
            .set(link_delay.as_secs_f64());
        for (state, n) in counts {
            metrics::gauge!("lakeport_admission_requests", "class" => class, "state" => state)
                .set(n as f64);
        }
    }
}

/// An admitted request. It counts against the limit of its class until this is dropped.
pub struct Ticket {
    gate: Arc<Mutex<Gate>>,
    id: TicketId,
    class: RequestClass,
    began: Instant,
    has_waited: bool,
    has_response: bool,
    is_query: bool,
    /// Whether its recipient had no other query in progress.
    is_only_query: bool,
    precedence: Option<Preceding>,
}

impl Ticket {
    /// Whether it was queued. Its credentials must then be checked again, since they may have expired or been revoked.
    pub fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Completes the request. A download goes on counting while its client waits for data.
    pub fn respond(mut self, response: Response<Body>) -> Response<Body> {
        self.has_response = true;
        let has_lines = self.is_query && response.body().size_hint().exact().is_none();
        if self.class != RequestClass::Download && !has_lines || response.body().is_end_stream() {
            return response;
        }
        response.map(|body| bodies::response(body, self))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let began = self.has_response.then_some(self.began);
        self.gate.lock().leave(self.id, began, Instant::now());
    }
}

impl Gateway {
    /// Turns admission control on, as the settings say, for a node with these CPUs and drives and this memory.
    pub fn start_admission(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        engine: Engine,
        cpus: usize,
        n_drives: usize,
        memory_bytes: usize,
    ) {
        for class in RequestClass::ALL {
            // Prometheus sees the first increase only of a series that exists.
            for why in Overload::ALL {
                class.refusals(why).increment(0);
            }
        }
        let state = (Arc::clone(self), engine);
        jobs.spawn("admission", &state, move |(gateway, engine), job| async move {
            let mut configs = [None; 4];
            loop {
                // The last settings stay in force while control state is not confirmed.
                if let Some(Ok(view)) =
                    gateway.metadata.control(Freshness::Confirmed).now_or_never()
                {
                    configs = RequestClass::ALL.map(|class| {
                        read_config(
                            &view,
                            class.default_concurrency(cpus, n_drives),
                            cpus,
                            memory_bytes,
                        )
                    });
                }
                let links = engine.queue_delay();
                for class in RequestClass::ALL {
                    let link_delay = match class {
                        RequestClass::Download => links.reads,
                        RequestClass::Upload => links.writes,
                        RequestClass::Metadata | RequestClass::Table => Duration::ZERO,
                    };
                    gateway.limiter.admission.tick(class, configs[class as usize], link_delay);
                }
                job.round(job.pause(TICK).map(Ok)).await;
            }
        });
    }

    /// Admits an authenticated S3 request, which may take a while. The error is the response that refuses it.
    pub fn admit_s3<'a>(
        &'a self,
        principal: &'a Principal,
        class: RequestClass,
        method: &Method,
        body: &'a RequestBody,
    ) -> BoxFuture<'a, Result<Ticket, Response<Body>>> {
        self.admit_request(principal, class, ErrorFormat::of(method, None), body)
    }

    pub(crate) fn admit_request<'a>(
        &'a self,
        principal: &'a Principal,
        class: RequestClass,
        format: ErrorFormat,
        body: &'a RequestBody,
    ) -> BoxFuture<'a, Result<Ticket, Response<Body>>> {
        let admission = &self.limiter.admission;
        let party = principal.party();
        let tenant = admission.tenant(&party);
        let is_query = class == RequestClass::Table && matches!(principal, Principal::Recipient(_));
        Box::pin(async move {
            let Some(ticket) =
                admission.enter(class, tenant, Arrival { is_query, ..body.arrival() }).await
            else {
                return Err(body.discard(refusal::overloaded(format)).await);
            };
            if ticket.is_only_query
                && let Some(workers) = Supervisor::installed()
            {
                workers.give_way_to(party);
            }
            body.report_to(&ticket);
            Ok(ticket)
        })
    }
}

fn read_config(
    view: &ControlView,
    default: usize,
    cpus: usize,
    memory_bytes: usize,
) -> Option<Config> {
    let concurrency = match usize::try_from(ADMISSION_CONCURRENCY.get(view)) {
        Ok(concurrency @ 1..) => concurrency,
        _ => default,
    };
    let queue_bytes = QUEUE_BYTES_MIN.max(memory_bytes / QUEUE_MEMORY_PART);
    let turns = SHARING_FAIR_SCHEDULING.get(view).then_some(cpus.max(1));
    Some(Config { turns, concurrency, max_delay: ADMISSION_MAX_DELAY.get(view)?, queue_bytes })
}
