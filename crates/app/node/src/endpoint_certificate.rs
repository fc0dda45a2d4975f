//! Exports the expiry of the certificate that recipients see, which is usually a load balancer's.

use lakeport_gateway::Gateway;
use lakeport_jobs::Job;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_settings::TLS_ENDPOINT_CHECK;
use lakeport_settings::parse::EndpointCheck;
use reqwest::Url;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How soon a changed setting is noticed.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// How soon an alert ends after a renewal.
const CHECK_EVERY: Duration = Duration::from_mins(1);

#[derive(PartialEq, Eq)]
struct Target {
    server_name: String,
    address: String,
}

impl Target {
    fn of(gateway: &Gateway, view: &ControlView) -> Option<Self> {
        let url = Url::parse(&gateway.named_endpoint(view)?).ok()?;
        let host = url.host_str().filter(|_| url.scheme() == "https")?;
        let address = match TLS_ENDPOINT_CHECK.get(view) {
            EndpointCheck::Off => return None,
            EndpointCheck::On => format!("{host}:{}", url.port_or_known_default()?),
            EndpointCheck::At(address) => address,
        };
        Some(Self { server_name: host.trim_matches(['[', ']']).to_owned(), address })
    }
}

/// An unreachable endpoint has its own metric, and is no failure of this job. The last known expiry stays meanwhile.
pub(crate) async fn watch(gateway: Arc<Gateway>, job: Job) {
    let expiry = metrics::gauge!("lakeport_public_certificate_expiry_timestamp_seconds", "source" => "endpoint");
    let failed = metrics::gauge!("lakeport_public_certificate_check_failed");
    let mut target = None;
    let mut due = Instant::now();
    let mut has_failed = false;
    loop {
        job.round_after(POLL_EVERY, async {
            let current = Target::of(&gateway, &gateway.metadata().control(Freshness::Confirmed).await?);
            if current != target {
                (target, due, has_failed) = (current, Instant::now(), false);
                expiry.set(0.0);
            }
            if let Some(Target { server_name, address }) = target.as_ref().filter(|_| due <= Instant::now()) {
                let checked = lakeport_doctor::certificate_expiry(server_name, address).await;
                match &checked {
                    Ok(end) => expiry.set(*end as f64),
                    Err(_) if has_failed => {}
                    Err(error) => tracing::warn!(address, error,
                        "can't fetch the certificate of delta_sharing.endpoint, so its expiry is not monitored: set \
                         tls.endpoint_check to a HOST:PORT of the load balancer that this node reaches, or to off"
                    ),
                }
                (due, has_failed) = (Instant::now() + CHECK_EVERY, checked.is_err());
            }
            failed.set(u8::from(has_failed));
            Ok(())
        }).await;
    }
}
