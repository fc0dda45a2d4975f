//! The S3 API and the other APIs build the canonical request of a signature separately. Here both are
//! asked about the same requests.

use crate::world::World;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::sign;
use http::Request;
use http::request::Parts;
use lakeport_gateway::TemporaryCredentials;
use lakeport_gateway::sigv4::canonical::{
    canonical_path, canonical_query, canonical_request, query_pairs, string_to_sign,
};
use lakeport_gateway::sigv4::keys::derive;
use lakeport_gateway::sigv4::verify::amz_date;
use lakeport_gateway::sigv4::{Scope, presign_query};
use lakeport_types::TimestampMs;
use percent_encoding::percent_decode_str;
use std::time::Duration;

/// Somebody who signs.
#[derive(Clone)]
pub(crate) struct Signer {
    pub(crate) key: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
    /// What their requests by header copy: `BUCKET/KEY`.
    pub(crate) copies: Option<String>,
}

/// A request as it is sent, but for the host, the length and the body.
#[derive(Clone)]
pub(crate) struct Signed {
    method: &'static str,
    target: String,
    headers: Vec<(String, String)>,
}

impl Signer {
    /// Somebody whose secret is their access key.
    pub(crate) fn named(name: &str) -> Self {
        Self { key: name.to_owned(), secret: name.to_owned(), token: None, copies: None }
    }

    pub(crate) fn session(made: &TemporaryCredentials) -> Self {
        Self {
            key: made.access_key.clone(),
            secret: made.secret_key.expose().clone(),
            token: Some(made.session_token.expose().clone()),
            copies: None,
        }
    }

    fn scope(now: TimestampMs) -> Scope {
        Scope {
            date: amz_date(now)[..8].to_owned(),
            region: "us-east-1".to_owned(),
            service: "s3".to_owned(),
        }
    }

    pub(crate) fn by_header(
        &self,
        world: &World,
        now: TimestampMs,
        method: &'static str,
        target: &str,
        body: &str,
    ) -> Signed {
        let hash = hex::encode(digest(&SHA256, body.as_bytes()));
        let date = amz_date(now);
        let mut headers = vec![
            ("host".to_owned(), world.address.to_string()),
            ("x-amz-content-sha256".to_owned(), hash.clone()),
            ("x-amz-date".to_owned(), date.clone()),
        ];
        if let Some(token) = &self.token {
            headers.push(("x-amz-security-token".to_owned(), token.clone()));
        }
        if let Some(copies) = &self.copies {
            headers.push(("x-amz-copy-source".to_owned(), copies.clone()));
            headers.sort();
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = canonical_path(path).unwrap();
        let query = canonical_query(&query_pairs(query).unwrap());
        let scope = Self::scope(now);
        let canonical = canonical_request(method, &path, &query, &headers, &hash);
        let text = string_to_sign(&date, &scope.text(), &canonical);
        let signature = hex::encode(sign(&derive(&self.secret, &scope), text.as_bytes()));
        let names: Vec<&str> = headers.iter().map(|(name, _)| name.as_str()).collect();
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{}, SignedHeaders={}, Signature={signature}",
            self.key,
            scope.text(),
            names.join(";")
        );
        headers.remove(0);
        headers.push(("authorization".to_owned(), authorization));
        Signed { method, target: target.to_owned(), headers }
    }

    pub(crate) fn by_url(
        &self,
        world: &World,
        now: TimestampMs,
        ttl: Duration,
        method: &'static str,
        path: &str,
    ) -> Signed {
        let scope = Self::scope(now);
        let key = derive(&self.secret, &scope);
        let token = self.token.clone();
        let token: Vec<_> = token.map(|t| ("X-Amz-Security-Token", t)).into_iter().collect();
        let host = world.address.to_string();
        let key_id = &self.key;
        let ttl = ttl.as_secs();
        let decoded = percent_decode_str(path).decode_utf8().unwrap();
        let query = presign_query(&key, key_id, &scope, now, ttl, method, &host, &decoded, &token);
        Signed { method, target: format!("{path}?{query}"), headers: vec![] }
    }
}

impl Signed {
    /// What the S3 API answers.
    pub(crate) async fn send(&self, world: &World, body: &str) -> (u16, String) {
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target);
        for (name, value) in &self.headers {
            head += &format!("{name}: {value}\r\n");
        }
        head += &format!("content-length: {}\r\n", body.len());
        world.say(&head, body).await
    }

    /// The same request for the gateway.
    fn parts(&self, world: &World) -> Parts {
        let mut request = Request::builder().method(self.method).uri(&self.target);
        request = request.header("host", world.address.to_string());
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn change(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn drop_header(self, dropped: &str) -> Self {
        self.change(|request| request.headers.retain(|(name, _)| name != dropped))
    }

    fn with_header(self, name: &str, value: &str) -> Self {
        let header = (name.to_owned(), value.to_owned());
        self.change(|request| request.headers.push(header))
    }
}

const KEY: &str = "/lake/a=b%20c";
const HOUR: Duration = Duration::from_secs(3_600);

/// Asks both about a request for an object that its signer may read.
async fn check(world: &World, what: &str, request: Signed, expected: bool) {
    let (status, answer) = request.send(world, "").await;
    assert!(matches!(status, 200 | 400 | 403), "{what}: {answer}");
    let parts = request.parts(world);
    let proven = world.gateway.verify_sigv4(&parts, &["s3"]).await;
    let found = (status == 200, proven.is_ok());
    assert_eq!(found, (expected, expected), "{what}: {answer}\n{proven:?}");
}

async fn with_object() -> World {
    let world = World::new().await;
    let root = crate::world::ROOT;
    assert_eq!(world.ask(root, "PUT", "/lake", &[], "").await.0, 200);
    let now = world.gateway.clock().wall();
    let put = Signer::named(root).by_header(&world, now, "PUT", KEY, "x");
    assert_eq!(put.send(&world, "x").await.0, 200);
    world.user("anna", &[("s3:GetObject", "lake/*")]).await;
    world
}

async fn session(world: &World, who: &str) -> TemporaryCredentials {
    let holder = world.gateway.credential(who, None).await.unwrap().principal;
    let made = world.gateway.assume_role(&holder, None, None);
    made.await.unwrap()
}

#[tokio::test]
async fn both_checks_agree() {
    let world = with_object().await;
    let now = world.gateway.clock().wall();
    let earlier = TimestampMs(now.0 - 1_000_000);
    let later = now.plus(HOUR);
    let made = session(&world, "anna").await;
    for signer in [Signer::named("anna"), Signer::session(&made)] {
        let wrong = Signer { secret: "wrong".to_owned(), ..signer.clone() };
        let unknown = Signer { key: "nobody".to_owned(), ..signer.clone() };
        let by_header = |at| signer.by_header(&world, at, "GET", KEY, "");
        let by_url = |at| signer.by_url(&world, at, HOUR / 12, "GET", KEY);
        let good = [("header", by_header(now)), ("url", by_url(now))];
        for (form, request) in good {
            check(&world, form, request.clone(), true).await;
            let unsigned = request.clone().with_header("x-amz-meta-a", "1");
            check(&world, &format!("{form}, unsigned"), unsigned, false).await;
            let moved =
                request.change(|request| request.target = request.target.replace("a=b", "a=d"));
            check(&world, &format!("{form}, moved"), moved, false).await;
        }
        for (what, request) in [
            ("wrong secret", wrong.by_header(&world, now, "GET", KEY, "")),
            ("wrong secret in a url", wrong.by_url(&world, now, HOUR, "GET", KEY)),
            ("unknown key", unknown.by_header(&world, now, "GET", KEY, "")),
            ("old", by_header(earlier)),
            ("old url", by_url(earlier)),
            ("of tomorrow", by_header(later)),
            ("url of tomorrow", by_url(later)),
            ("without a date", by_header(now).drop_header("x-amz-date")),
            (
                "a longer life",
                by_url(now).change(|request| {
                    request.target = request.target.replace("Expires=300", "Expires=301");
                }),
            ),
        ] {
            check(&world, what, request, false).await;
        }
    }
}

#[tokio::test]
async fn both_checks_agree_on_sessions() {
    let world = with_object().await;
    let now = world.gateway.clock().wall();
    let signer = Signer::session(&session(&world, "anna").await);
    let other = session(&world, "anna").await;
    let with_token = |token: Option<String>| Signer { token, ..signer.clone() };
    let others = other.session_token.expose().clone();
    let lasting_with_token = Signer { token: signer.token.clone(), ..Signer::named("anna") };
    for (what, signer) in [
        ("no token", with_token(None)),
        ("an empty token", with_token(Some(String::new()))),
        ("another session's token", with_token(Some(others))),
        ("no token of this store", with_token(Some("AQID".to_owned()))),
        ("a token with a lasting key", lasting_with_token),
    ] {
        let by_header = signer.by_header(&world, now, "GET", KEY, "");
        check(&world, what, by_header, false).await;
        let by_url = signer.by_url(&world, now, HOUR, "GET", KEY);
        check(&world, &format!("{what}, in a url"), by_url, false).await;
    }
    // Some clients send an empty one when they have none.
    let empty = Signer { token: Some(String::new()), ..Signer::named("anna") };
    let request = empty.by_header(&world, now, "GET", KEY, "");
    check(&world, "a lasting key with an empty token", request, true).await;

    let request = signer.by_header(&world, now, "GET", KEY, "");
    check(&world, "a session", request.clone(), true).await;
    world.disable_key("anna").await;
    check(&world, "a session of a disabled key", request, false).await;
}
