//! What the recipients' address exposes besides sharing. The probes are reads without any credential.

use crate::api::Session;
use crate::network::STEP_TIME;
use crate::{Check, Run};
use futures::future::join_all;
use lakeport_admin_api::{HEALTH_PATH, PUBLIC_LISTENER_HEADER};
use lakeport_diagnostics::Advice;

const S3: &str = "S3 with your users' credentials";
/// What is exposed if an internal listener responds to the path.
const PROBES: [(&str, &str); 8] = [
    ("the admin API", "/_lakeport/admin/v1/info"),
    ("the admin API", "/minio/admin/v3/info"),
    (S3, "/"),
    // Proxies with a list of allowed requests let through what looks like a recipient's download.
    (S3, "/lakeport-doctor/probe.parquet?lp_holder=1"),
    ("the Iceberg catalog of your warehouses", "/_iceberg/v1/config"),
    ("metrics", "/_lakeport/metrics"),
    ("cluster health", HEALTH_PATH),
    ("the address of the cluster port", "/_lakeport/peer"),
];

pub(crate) async fn check(session: &Session<'_>, run: &mut Run<'_>) {
    let endpoint = &session.profile.endpoint;
    let origin = endpoint.origin().ascii_serialization();
    let split = |api| endpoint.path().rsplit_once(api);
    let (prefix, _) = split("/_delta-sharing").or(split("/delta-sharing")).unwrap_or_default();
    let mut bases = vec![origin.clone(), format!("{origin}{prefix}")];
    bases.dedup();
    let probes = PROBES.iter().flat_map(|probe| bases.iter().map(move |base| (probe, base)));
    let probes = Vec::from_iter(
        probes.map(|((name, path), base)| probe(session, name, format!("{base}{path}"))),
    );
    let outcomes = join_all(probes).await;
    let mut exposed = Vec::from_iter(outcomes.iter().flatten().flatten().copied());
    exposed.dedup();
    let check = Check("exposure", &origin);
    run.add(if !exposed.is_empty() {
        check.warning(
            Advice::EndpointSetUp,
            format!("this address also exposes {}", exposed.join(", ")),
            "before partners get it, start the servers with --public-address and publish only that port, as \
             `lakeport admin lb-config haproxy|nginx ALIAS --public` does",
        )
    } else if outcomes.iter().any(Result::is_err) {
        check.skipped("some probes got no response, so it is unknown what else this address exposes")
    } else {
        check.ok("it serves only recipients")
    });
}

/// Returns `name` if an internal listener responds, and an error if that is unknown.
async fn probe(
    session: &Session<'_>,
    name: &'static str,
    url: String,
) -> Result<Option<&'static str>, reqwest::Error> {
    let request = session.client.get(url).header("x-amz-security-token", "probe");
    let response = request.timeout(STEP_TIME).send().await?;
    let status = response.status();
    let headers = response.headers();
    if status.is_server_error() {
        response.error_for_status_ref()?;
    }
    let is_internal =
        headers.contains_key("x-amz-request-id") && !headers.contains_key(PUBLIC_LISTENER_HEADER);
    Ok((is_internal && status != 404).then_some(name))
}
