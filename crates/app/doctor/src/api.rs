//! The Delta Sharing API as a whole: signing in, the clock, and whether responses are streamed.

use crate::http::{self, Failure, below, json, send};
use crate::profile::{Credential, NEW_PROFILE, Profile};
use crate::{Check, Run, network, now_s, shell_word};
use lakeport_admin_api::{Finding, PASSED_THROUGH, PUBLIC_LISTENER_HEADER};
use lakeport_diagnostics::{Advice, Code};
use lakeport_http::{STREAM_PROBE_PATH, STREAM_PROBE_PAUSE};
use reqwest::header::{CONTENT_TYPE, DATE, HeaderMap};
use reqwest::{Client, RequestBuilder};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;
use url::Url;

/// Clients compare the expiry of URLs and tokens with their own clock.
const SKEW_WARNING_S: u64 = 60;
/// Signed S3 requests, which Iceberg clients make, are refused beyond this.
const SKEW_MAX_S: u64 = 15 * 60;
/// A busy machine can make one streamed response look buffered.
const PROBES: usize = 2;
/// Items of one listing that are read, and pages of it.
const LISTED_MAX: usize = 10_000;
const PAGES_MAX: usize = 1_000;

/// A recipient who is signed in.
pub(crate) struct Session<'a> {
    pub(crate) profile: &'a Profile,
    pub(crate) client: Client,
    pub(crate) token: String,
    pub(crate) shares: Vec<String>,
    /// Whether a balancer passes TLS through to the public listener.
    pub(crate) is_passed_through: bool,
}

impl Session<'_> {
    pub(crate) fn get(&self, url: Url) -> RequestBuilder {
        self.client.get(url).bearer_auth(&self.token)
    }

    /// The items of a listing, and the headers of its last page.
    pub(crate) async fn list(
        &self,
        path: &[&str],
    ) -> Result<(Vec<serde_json::Value>, HeaderMap), Failure> {
        let mut items = Vec::new();
        let mut page_token = None::<String>;
        for _ in 0..PAGES_MAX {
            let mut url = below(&self.profile.endpoint, path);
            if let Some(token) = &page_token {
                url.query_pairs_mut().append_pair("pageToken", token);
            }
            let response = send(self.get(url)).await?;
            let headers = response.headers().clone();
            let page = json(response).await?;
            items.extend(page["items"].as_array().into_iter().flatten().cloned());
            page_token =
                page["nextPageToken"].as_str().filter(|token| !token.is_empty()).map(str::to_owned);
            if page_token.is_none() || items.len() >= LISTED_MAX {
                return Ok((items, headers));
            }
        }
        Err(Failure::Transport("the listing does not end".to_owned()))
    }
}

/// Checks the way to the API, the credential and the clock.
pub(crate) async fn connect<'a>(profile: &'a Profile, run: &mut Run<'_>) -> Option<Session<'a>> {
    if !network::check_host(&profile.endpoint, run).await {
        return None;
    }
    if let Credential::Client { token_endpoint, .. } = &profile.credential
        && token_endpoint.origin() != profile.endpoint.origin()
        && !network::check_host(token_endpoint, run).await
    {
        return None;
    }
    let endpoint =
        format!("{}{}", profile.endpoint.origin().ascii_serialization(), profile.endpoint.path());
    let check = Check("token", &endpoint);
    let options = run.options;
    let signed_in = async {
        let client = http::client(options)?;
        let token = access_token(&client, &profile.credential).await?;
        let mut session =
            Session { profile, client, token, shares: Vec::new(), is_passed_through: false };
        let (shares, headers) = session.list(&["shares"]).await?;
        session.shares =
            shares.iter().filter_map(|share| share["name"].as_str().map(str::to_owned)).collect();
        session.is_passed_through =
            headers.get(PUBLIC_LISTENER_HEADER).is_some_and(|mark| mark == PASSED_THROUGH);
        Ok::<_, Failure>((session, headers))
    };
    let (mut session, headers) = match signed_in.await {
        Ok(signed_in) => signed_in,
        Err(failure) => {
            run.add(not_signed_in(check, &profile.credential, &failure));
            return None;
        }
    };
    if let Some(wanted) = &options.share {
        session.shares.retain(|share| share.to_lowercase() == wanted.to_lowercase());
    }
    let wanted = shell_word(options.share.as_deref().unwrap_or("SHARE"));
    run.add(match session.shares.len() {
        0 => check.failed(
            "accepted, but it does not open the share",
            format!("the provider grants it: lakeport recipient grant ALIAS/RECIPIENT {wanted}"),
        ),
        1 => check.ok("accepted, for 1 share"),
        n => check.ok(format!("accepted, for {n} shares")),
    });
    run.add(check_clock(&headers));
    Some(session)
}

async fn access_token(client: &Client, credential: &Credential) -> Result<String, Failure> {
    let (url, id, secret, scope) = match credential {
        Credential::Bearer(token) => return Ok(token.clone()),
        Credential::Client { token_endpoint, id, secret, scope } => {
            (token_endpoint, id, secret, scope)
        }
    };
    let form = url::form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", "client_credentials")
        .extend_pairs(scope.iter().map(|scope| ("scope", scope)))
        .finish();
    let request = client.post(url.clone()).basic_auth(id, Some(secret));
    let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form);
    let response = json(send(request).await?).await?;
    let token = response["access_token"].as_str().map(str::to_owned);
    token
        .ok_or_else(|| Failure::Transport("the token endpoint returned no access_token".to_owned()))
}

fn not_signed_in(check: Check<'_>, credential: &Credential, failure: &Failure) -> Finding {
    const FORWARD: &str = "have the proxy forward the Authorization header";
    let message = failure.to_string();
    let path = check.1.trim_end_matches('/').trim_end_matches("/v1");
    let has_api_path = path.ends_with("delta-sharing");
    let is_ambiguous = matches!(credential, Credential::Bearer(_)) && !failure.has_diagnostics();
    let remedy = match (failure.status(), failure.is_from_server()) {
        (Some(400 | 403 | 404), true) if !has_api_path => {
            "the profile's endpoint must end in /_delta-sharing/v1"
        }
        _ if failure.is(Code::MissingToken) => {
            return check.failed(message, FORWARD).with_code(Code::MissingToken);
        }
        _ if failure.is(Code::TooManyInvalidTokens) => {
            return check.failed(message, NEW_PROFILE).with_code(Code::TooManyInvalidTokens);
        }
        (Some(401), true) if is_ambiguous => {
            &format!("if the token did not arrive, {FORWARD}; otherwise {NEW_PROFILE}")
        }
        (Some(429), true) if is_ambiguous => {
            &format!("if the token is valid, {}; otherwise {NEW_PROFILE}", failure.remedy())
        }
        (Some(400 | 401), true) => NEW_PROFILE,
        (Some(403), true) => {
            "the provider runs `lakeport recipient resume ALIAS/RECIPIENT`, or adds this address to the list of `lakeport \
             recipient update ALIAS/RECIPIENT --allow-address CIDR,...`. Behind a \
             load balancer the servers need --trusted-proxies to see the address"
        }
        _ => failure.remedy(),
    };
    failure.classify(check.failed(message, remedy))
}

fn check_clock(headers: &HeaderMap) -> Finding {
    const REMEDY: &str = "synchronise the clocks of the nodes, the proxy and this machine with NTP: timedatectl set-ntp true";
    let check = Check("clock", "");
    let date =
        headers.get(DATE).and_then(|value| httpdate::parse_http_date(value.to_str().ok()?).ok());
    let Some(server) = date.and_then(|date| date.duration_since(UNIX_EPOCH).ok()) else {
        return check.skipped("the response has no Date header");
    };
    let server = server.as_secs();
    let here = now_s().unsigned_abs();
    let side = if server > here { "ahead of" } else { "behind" };
    let skew = server.abs_diff(here);
    let message = format!("the server is {skew} s {side} this machine");
    match skew {
        0..=SKEW_WARNING_S => check.ok(format!("within {} s of the server's", skew + 1)),
        _ if skew <= SKEW_MAX_S => check.warning(
            Advice::EndpointSetUp,
            format!("{message}, so clients renew URLs too early or too late"),
            REMEDY,
        ),
        _ => check.failed(format!("{message}, so signed requests are refused"), REMEDY),
    }
}

/// Checks that the first part of a response arrives before the server has sent the last.
pub(crate) async fn check_streaming(session: &Session<'_>, run: &mut Run<'_>) {
    let check = Check("buffering", "");
    let mut finding = check.warning(
        Advice::EndpointSetUp,
        "a proxy holds responses back until they are complete, so queries of large tables start late or time out",
        "nginx: set `proxy_buffering off;`. HAProxy: remove compression and `http-response wait-for-body`. \
         `lakeport admin lb-config haproxy|nginx ALIAS` prints a working configuration",
    );
    for _ in 0..PROBES {
        finding = match probe(session).await {
            Ok(spread) if spread < STREAM_PROBE_PAUSE / 4 => continue,
            Ok(_) => check.ok("responses are streamed"),
            Err(failure) if failure.status() == Some(404) => {
                check.skipped("this server has no probe for it")
            }
            Err(failure) => {
                let message = format!("a streamed response failed: {failure}");
                failure.classify(check.failed(message, failure.remedy()))
            }
        };
        break;
    }
    run.add(finding);
}

/// The time between the first and the last bytes of the probe's body.
async fn probe(session: &Session<'_>) -> Result<Duration, Failure> {
    let mut base = session.profile.endpoint.clone();
    // The probe is not below the endpoint of an OIDC token, `…/v1/federation/ID`.
    if let Some((before, _)) = session.profile.endpoint.path().rsplit_once("/v1/federation/") {
        base.set_path(&format!("{before}/v1"));
    }
    let url = below(&base, &[STREAM_PROBE_PATH.trim_start_matches('/')]);
    let mut response = send(session.get(url)).await?;
    response.chunk().await?;
    let first = Instant::now();
    http::body(response).await?;
    Ok(first.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_diagnostics::Diagnostic;

    fn remedy(status: u16, diagnostics: Option<Vec<Diagnostic>>) -> String {
        let status = status.try_into().unwrap();
        let message = Some("reworded".to_owned());
        let failure = Failure::Status { status, message, diagnostics };
        let check = Check("token", "https://host/_delta-sharing/v1");
        not_signed_in(check, &Credential::Bearer(String::new()), &failure).remedy.unwrap()
    }

    #[test]
    fn the_code_chooses_the_remedy_and_an_older_server_gets_all_that_may_apply() {
        let forward = remedy(401, Some(vec![Code::MissingToken.into()]));
        assert!(forward.contains("Authorization") && !forward.contains(NEW_PROFILE));
        assert_eq!(remedy(401, Some(Vec::new())), NEW_PROFILE);
        assert_eq!(remedy(429, Some(vec![Code::TooManyInvalidTokens.into()])), NEW_PROFILE);
        for (status, other) in [(401, forward), (429, remedy(429, Some(Vec::new())))] {
            let general = remedy(status, None);
            assert!(general.contains(&other) && general.contains(NEW_PROFILE), "{general}");
        }
    }
}
