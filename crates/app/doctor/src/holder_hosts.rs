//! Whether file URLs can name their holders in the host name, by which a balancer that passes TLS through routes them.

use crate::api::Session;
use crate::network::STEP_TIME;
use crate::tls::ServedCertificate;
use crate::{Check, Run};
use lakeport_diagnostics::Advice;
use lakeport_http::{Destination, holder_host, proxy_origin};
use lakeport_types::NodeId;
use std::collections::BTreeSet;
use std::net::IpAddr;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// A wildcard covers every number, and a balancer sends an unknown one to any node.
const SAMPLE: NodeId = NodeId(1);

/// Checks that a node's name below `host` has only addresses of that host, and that the balancer at `address` leads to a
/// certificate for it. Nothing is sent to any other address.
pub async fn check_holder_host(node: NodeId, host: &str, address: &str) -> Result<(), String> {
    let name = holder_host(node, host);
    let own = resolve(&name).await?;
    if !own.is_subset(&resolve(host).await?) {
        return Err(format!("{name} has other addresses than {host}"));
    }
    let served = ServedCertificate::fetch(&name, address).await;
    let served = served.map_err(|why| format!("{name} can't be reached: {why}"))?;
    if served.is_valid_for(&name) {
        Ok(())
    } else {
        Err(format!("{name} leads to a certificate without that name"))
    }
}

async fn resolve(name: &str) -> Result<BTreeSet<IpAddr>, String> {
    match timeout(STEP_TIME, lookup_host((name, 0))).await {
        Ok(Ok(found)) => Ok(found.map(|address| address.ip()).collect()),
        Ok(Err(error)) => Err(format!("{name} does not resolve: {error}")),
        Err(_) => Err(format!("the lookup of {name} timed out")),
    }
}

pub(crate) async fn check(session: &Session<'_>, run: &mut Run<'_>) {
    let endpoint = &session.profile.endpoint;
    let Some(host) = endpoint.domain().filter(|_| session.is_passed_through) else {
        return;
    };
    let wildcard = format!("*.{host}");
    let check = Check("holders", &wildcard);
    if proxy_origin(Destination::Api, endpoint).is_some() {
        run.add(check.skipped("DNS is left to the HTTP proxy of the environment"));
        return;
    }
    let address = format!("{host}:{}", endpoint.port_or_known_default().unwrap_or_default());
    let finding = match ServedCertificate::fetch(host, &address).await {
        Err(why) => check.skipped(format!("the certificate can't be fetched: {why}")),
        Ok(served) if !served.is_valid_for(&holder_host(SAMPLE, host)) => {
            check.ok("the certificate lacks this name, so any node serves and caches any file")
        }
        Ok(_) => match check_holder_host(SAMPLE, host, &address).await {
            Ok(()) => check.ok("it leads to the store, so file URLs can name their holders"),
            Err(why) => check.warning(
                Advice::EndpointSetUp,
                format!("the certificate has this name, but {why}"),
                format!(
                    "give {wildcard} the addresses of {host} in DNS, and every node the same certificate. While the nodes \
                     find this fault too, any node serves and caches any file"
                ),
            ),
        },
    };
    run.add(finding);
}
