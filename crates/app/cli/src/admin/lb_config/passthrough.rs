//! The public balancer that passes TLS through, so that recipients get the nodes' own certificate.

use super::Node;
use super::render::haproxy_passthrough;
use crate::{ClientError, Context};
use futures::future::join_all;
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use lakeport_doctor::ServedCertificate;
use lakeport_http::is_loopback_authority;
use lakeport_metadata::control::STABLE_COPY_IDS;
use reqwest::Url;

/// Returns HAProxy's configuration for these public listeners, unless it would fail the recipients of `endpoint`.
pub(super) async fn configure(
    address: &str,
    listeners: &[api::Node],
    endpoint: Option<&Url>,
    context: &Context,
) -> Result<String, ClientError> {
    check_versions(listeners)?;
    let nodes = listeners.iter().map(Node::locate).collect::<Result<Vec<_>, _>>()?;
    if let Some(host) = endpoint.and_then(Url::host_str) {
        check_certificates(&nodes, host.trim_matches(['[', ']']), context).await?;
    }
    let address = with_tls_port(address);
    context.out.note(&format!(
        "the load balancer passes TLS through on {address}: its address must be in the nodes' --trusted-proxies"
    ));
    Ok(haproxy_passthrough(&address, &nodes))
}

/// Whether the recipients of `endpoint` arrive at this listen address with TLS. On another port of loopback they come from a
/// local proxy, which has ended it.
pub(super) fn gets_tls_of(endpoint: &Url, address: &str) -> bool {
    let port = endpoint.port_or_known_default().unwrap_or_default();
    let has_its_port = with_tls_port(address).ends_with(&format!(":{port}"));
    endpoint.scheme() == "https" && (has_its_port || !is_loopback_authority(address))
}

/// Releases that rewrite files differently depend on a balancer that reads the holder from the query of a URL.
pub(super) fn check_versions(nodes: &[api::Node]) -> Result<(), ClientError> {
    match nodes.iter().find(|node| node.feature_level < STABLE_COPY_IDS) {
        None => Ok(()),
        Some(node) => Err(ClientError::usage(
            format!(
                "node {} runs an older release, whose file URLs can't be routed while TLS is passed through",
                node.id
            ),
            "upgrade all nodes first, or pass --certificate FILE",
        )),
    }
}

async fn check_certificates(
    nodes: &[Node],
    host: &str,
    context: &Context,
) -> Result<(), ClientError> {
    let addresses = Vec::from_iter(nodes.iter().map(Node::address));
    let fetches = addresses.iter().map(|address| ServedCertificate::fetch(host, address));
    let served = join_all(Vec::from_iter(fetches)).await;
    for (node, served) in nodes.iter().zip(served) {
        match served {
            Ok(certificate) if certificate.is_valid_for(host) => {}
            Ok(_) => {
                return Err(ClientError::usage(
                    format!(
                        "recipients would get the certificate of node {}, which is not valid for {host}",
                        node.id
                    ),
                    "put the certificate of delta_sharing.endpoint into every node's --public-certs-dir; or terminate TLS \
                     with --certificate FILE, or with --behind-proxy at a proxy in front",
                ));
            }
            Err(why) => context.out.warn(
                Advice::PartialResult,
                format!(
                    "the certificate of node {} must be valid for {host}, but can't be checked at {}: {why}",
                    node.id,
                    node.address()
                ),
            ),
        }
    }
    Ok(())
}

/// Port 80, which is the default of `--address`, stands for 443.
pub(super) fn with_tls_port(address: &str) -> String {
    address.strip_suffix(":80").map_or_else(|| address.to_owned(), |host| format!("{host}:443"))
}
