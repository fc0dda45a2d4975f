//! How clients of the catalog prove who they are: each signs in its own way.

use crate::world::{World, info};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::sign;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use lakeport_gateway::sigv4::Scope;
use lakeport_gateway::sigv4::canonical::{
    canonical_path, canonical_request, encode_path, string_to_sign,
};
use lakeport_gateway::sigv4::keys::derive;
use lakeport_gateway::{AuthError, Caller, Proof, RequestInfo, Routes};
use lakeport_iam::Action;
use tower::ServiceExt;

const ALL: &str = r#"{"Effect":"Allow","Action":"*","Resource":"*"}"#;
const DATE: &str = "20261120T000000Z";
const BODY_MAX: usize = 100;

/// One way to sign.
#[derive(Clone, Copy)]
struct Client {
    service: &'static str,
    /// What `x-amz-content-sha256` says of a body; `None`: the header is left out.
    hash: Option<fn(&[u8]) -> String>,
    path: fn(&str) -> String,
}

fn in_hex(body: &[u8]) -> String {
    hex::encode(digest(&SHA256, body))
}

fn in_base64(body: &[u8]) -> String {
    STANDARD.encode(digest(&SHA256, body))
}

fn once(path: &str) -> String {
    canonical_path(path).unwrap()
}

/// botocore, as PyIceberg uses it.
const PYTHON: Client = Client { service: "s3tables", hash: None, path: encode_path };
/// The signer of AWS's SDK for Java, as Iceberg uses it.
const JAVA: Client = Client { service: "s3tables", hash: Some(in_base64), path: encode_path };
const DUCKDB: Client = Client { service: "s3", hash: Some(in_hex), path: once };

impl Client {
    /// A request to `path` by the access key `anna`, whose secret is its name.
    fn request(self, path: &str, body: &str) -> Request<Body> {
        let mut headers = vec![("host".to_owned(), "lake:9000".to_owned())];
        if let Some(hash) = self.hash {
            let hash = hash(body.as_bytes());
            headers.push(("x-amz-content-sha256".to_owned(), hash));
        }
        headers.push(("x-amz-date".to_owned(), DATE.to_owned()));
        let scope = Scope {
            date: DATE[..8].to_owned(),
            region: "eu-nowhere-1".to_owned(),
            service: self.service.to_owned(),
        };
        let signed_path = (self.path)(path);
        let payload = in_hex(body.as_bytes());
        let canonical = canonical_request("POST", &signed_path, "a=1", &headers, &payload);
        let text = string_to_sign(DATE, &scope.text(), &canonical);
        let signature = hex::encode(sign(&derive("anna", &scope), text.as_bytes()));
        let names: Vec<&str> = headers.iter().map(|(name, _)| name.as_str()).collect();
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential=anna/{}, SignedHeaders={}, Signature={signature}",
            scope.text(),
            names.join(";")
        );
        let mut request = Request::post(format!("{path}?a=1")).extension(info(false));
        for (name, value) in &headers {
            request = request.header(name, value);
        }
        let request = request.header("authorization", authorization);
        request.body(Body::from(body.to_owned())).unwrap()
    }
}

fn refused(error: &AuthError, _: &RequestInfo) -> Response {
    (StatusCode::UNAUTHORIZED, error.to_string()).into_response()
}

async fn told(caller: Caller, body: String) -> String {
    format!("{} {body}", caller.principal.name())
}

/// Status, and whom the request proved with which body.
async fn answer(world: &World, request: Request<Body>) -> (u16, String) {
    let routes = Routes::new(world.gateway.clone(), Proof::Tables, refused);
    let routes = routes.with_body_max(BODY_MAX).on(
        MethodFilter::POST,
        "/v1/{name}",
        Action::UpdateTable,
        told,
    );
    let response = routes.with_state(()).oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn every_way_to_sign() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    for client in [PYTHON, JAVA, DUCKDB] {
        for path in ["/v1/t", "/v1/a%1Fb", "/v1/a=b", "/v1/%C3%A9"] {
            let (status, told) = answer(&world, client.request(path, "{}")).await;
            assert_eq!((status, told.as_str()), (200, "anna {}"), "{path}");
            let mut other = client.request(path, "{}");
            *other.body_mut() = Body::from("[]");
            assert_eq!(answer(&world, other).await.0, 401, "another body at {path}");
        }
        let (status, told) = answer(&world, client.request("/v1/t", "")).await;
        assert_eq!((status, told.as_str()), (200, "anna "));
    }
    let other_service = Client { service: "execute-api", ..PYTHON };
    assert_eq!(answer(&world, other_service.request("/v1/t", "")).await.0, 401);
    let long = "x".repeat(BODY_MAX + 1);
    let (status, told) = answer(&world, PYTHON.request("/v1/t", &long)).await;
    assert_eq!(status, 401);
    assert!(told.contains(&BODY_MAX.to_string()), "{told}");
}

/// `a%2541` names the table `a%41`. Read once more it would be the table `aA`, and who had signed for
/// the one would have signed for the other.
#[tokio::test]
async fn a_signature_is_good_for_one_name() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let moved = |client: Client, from: &str, to: &str| {
        let mut request = client.request(from, "");
        *request.uri_mut() = format!("{to}?a=1").parse().unwrap();
        request
    };
    let twice = moved(PYTHON, "/v1/a%41", "/v1/a%2541");
    assert_eq!(answer(&world, twice).await.0, 401);
    assert_eq!(answer(&world, PYTHON.request("/v1/a%2541", "")).await.0, 200);
}

#[tokio::test]
async fn bearer_tokens() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let form = b"grant_type=client_credentials&client_id=anna&client_secret=anna";
    let from = info(false);
    let headers = http::HeaderMap::new();
    let made = world.gateway.oauth_token(&from, &headers, form);
    let token = made.await.unwrap().token.expose().clone();
    let ask = async |authorization: String| {
        let request = Request::post("/v1/t").extension(info(false));
        let request = request.header("authorization", authorization);
        answer(&world, request.body(Body::from("{}")).unwrap()).await
    };
    let (status, told) = ask(format!("Bearer {token}")).await;
    assert_eq!((status, told.as_str()), (200, "anna {}"));
    assert_eq!(ask(format!("Bearer {token}x")).await.0, 401);
    assert_eq!(ask("Bearer dapi00".to_owned()).await.0, 401);
    let nobody = Request::post("/v1/t").extension(info(false));
    assert_eq!(answer(&world, nobody.body(Body::empty()).unwrap()).await.0, 401);
    world.disable_key("anna").await;
    assert_eq!(ask(format!("Bearer {token}")).await.0, 401);
}
