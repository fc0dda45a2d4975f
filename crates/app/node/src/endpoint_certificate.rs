//! Checks the certificate that recipients see: when it expires, and whether file URLs can name their holders in the host.

use lakeport_doctor::{ServedCertificate, check_holder_host};
use lakeport_gateway::{Gateway, HolderHosts};
use lakeport_http::holder_host;
use lakeport_jobs::Job;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::NodeState;
use lakeport_settings::TLS_ENDPOINT_CHECK;
use lakeport_settings::parse::EndpointCheck;
use lakeport_types::NodeId;
use reqwest::Url;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How soon a changed setting or an unreachable endpoint is noticed, and a failed check is repeated.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// The pause between two full checks, which also call each holder. An alert ends that soon after a renewal.
const CHECK_EVERY: Duration = Duration::from_mins(1);

#[derive(PartialEq, Eq)]
struct Target {
    endpoint: String,
    server_name: String,
    address: String,
    /// The nodes that file URLs may name. Those that are down are included, so that a crash causes no check.
    holders: Vec<NodeId>,
}

impl Target {
    fn of(gateway: &Gateway, view: &ControlView) -> Option<Self> {
        let endpoint = gateway.named_endpoint(view)?;
        let url = Url::parse(&endpoint).ok()?;
        let host = url.host_str().filter(|_| url.scheme() == "https")?;
        let address = match TLS_ENDPOINT_CHECK.get(view) {
            EndpointCheck::Off => return None,
            EndpointCheck::On => format!("{host}:{}", url.port_or_known_default()?),
            EndpointCheck::At(address) => address,
        };
        let server_name = host.trim_matches(['[', ']']).to_owned();
        let holders = if gateway.has_public_listener() { holders(view) } else { Vec::new() };
        Some(Self { endpoint, server_name, address, holders })
    }

    /// Returns `None` for a single node, and for a certificate that lacks the holders' names. Fails unless all of them work,
    /// because each node stands in for any other that is down.
    async fn holder_hosts(
        &self,
        certificate: &ServedCertificate,
    ) -> Result<Option<HolderHosts>, String> {
        let is_named = |node| certificate.is_valid_for(&holder_host(node, &self.server_name));
        if self.holders.len() < 2 || !self.holders.iter().copied().all(is_named) {
            return Ok(None);
        }
        for node in &self.holders {
            check_holder_host(*node, &self.server_name, &self.address).await?;
        }
        Ok(Some(HolderHosts { endpoint: self.endpoint.clone(), nodes: self.holders.clone() }))
    }

    async fn check(&self, fetched: Result<ServedCertificate, String>) -> Outcome {
        match fetched {
            Ok(certificate) => Outcome {
                expiry: certificate.expiry(),
                holder_hosts: self.holder_hosts(&certificate).await,
            },
            Err(error) => Outcome { expiry: Err(error), holder_hosts: Ok(None) },
        }
    }
}

fn holders(view: &ControlView) -> Vec<NodeId> {
    let Ok(Some(map)) = view.map() else {
        return Vec::new();
    };
    let members = map.nodes.values().filter(|node| node.state != NodeState::NodeRemoved);
    members.map(|node| node.id).filter(|node| !map.is_witness(*node)).collect()
}

struct Outcome {
    /// In seconds since the epoch, or 0 if it is unknown.
    expiry: Result<i64, String>,
    holder_hosts: Result<Option<HolderHosts>, String>,
}

impl Outcome {
    const UNCHECKED: Self = Self { expiry: Ok(0), holder_hosts: Ok(None) };

    /// Passes it to the gateway and the metrics. A node that can't reach the endpoint reports no expiry, since it would
    /// miss a renewal.
    fn publish(&self, gateway: &Gateway) {
        let end = self.expiry.clone().unwrap_or(0);
        metrics::gauge!("lakeport_public_certificate_expiry_timestamp_seconds", "source" => "endpoint").set(end as f64);
        let has_failed = self.expiry.is_err();
        metrics::gauge!("lakeport_public_certificate_check_failed").set(u8::from(has_failed));
        let hosts = self.holder_hosts.clone().ok().flatten();
        let has_hosts = hosts.is_some();
        gateway.set_holder_hosts(hosts);
        metrics::gauge!("lakeport_sharing_holder_hosts").set(u8::from(has_hosts));
    }

    fn log_new_failures(&self, previous: &Self, address: &str) {
        if let (Err(error), Ok(_)) = (&self.expiry, &previous.expiry) {
            tracing::warn!(
                address,
                error,
                "can't fetch the certificate of delta_sharing.endpoint, so its expiry is not monitored: set \
                 tls.endpoint_check to a HOST:PORT of the load balancer that this node reaches, or to off"
            );
        }
        if let (Err(error), Ok(_)) = (&self.holder_hosts, &previous.holder_hosts) {
            tracing::info!(
                error,
                "file URLs keep the host of delta_sharing.endpoint, although its certificate has the holders' names: behind \
                 a balancer that passes TLS through, give those names the endpoint's addresses in DNS"
            );
        }
    }
}

/// An unreachable endpoint has its own metric, and is no failure of this job.
pub(crate) async fn watch(gateway: Arc<Gateway>, job: Job) {
    let mut target = None;
    let mut due = Instant::now();
    let mut last = Outcome::UNCHECKED;
    last.publish(&gateway);
    loop {
        job.round_after(POLL_EVERY, async {
            let current =
                Target::of(&gateway, &gateway.metadata().control(Freshness::Confirmed).await?);
            if current != target {
                (target, due, last) = (current, Instant::now(), Outcome::UNCHECKED);
                last.publish(&gateway);
            }
            let Some(target) = &target else {
                return Ok(());
            };
            let fetched =
                Box::pin(ServedCertificate::fetch(&target.server_name, &target.address)).await;
            if fetched.is_err() || due <= Instant::now() {
                let outcome = Box::pin(target.check(fetched)).await;
                outcome.log_new_failures(&last, &target.address);
                outcome.publish(&gateway);
                let is_good = outcome.expiry.is_ok() && outcome.holder_hosts.is_ok();
                due = Instant::now() + if is_good { CHECK_EVERY } else { Duration::ZERO };
                last = outcome;
            }
            Ok(())
        })
        .await;
    }
}
