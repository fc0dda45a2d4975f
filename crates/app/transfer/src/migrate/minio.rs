//! The source: what is read through MinIO's admin API.

use super::optional;
use lakeport_admin_api::minio_body;
use lakeport_client::alias_file::Alias;
use lakeport_client::s3::{Element, Request, S3};
use lakeport_client::store::{ANSWER_MAX_BYTES, Ask, Store, harmless};
use lakeport_client::{ClientError, Trust};
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufReader, Cursor, Read};
use zip::ZipArchive;

pub(super) const ADMIN_PATH: &str = "minio/admin/v3";

pub(super) struct Minio {
    pub(super) s3: S3,
    /// Identifies the cluster at any of its addresses.
    pub(super) deployment: String,
    pub(super) iam: Iam,
    /// Whether it encrypts every new object, also in buckets without a default encryption.
    pub(super) encrypts_all: bool,
}

/// MinIO's IAM export. No type with a secret has `Debug`.
pub(super) struct Iam {
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) service_accounts: BTreeMap<String, ServiceAccount>,
    pub(super) user_policies: BTreeMap<String, Mapping>,
    pub(super) group_policies: BTreeMap<String, Mapping>,
    /// Of users of LDAP and OpenID Connect.
    pub(super) external_policies: BTreeMap<String, Mapping>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    pub(super) secret_key: String,
    pub(super) status: String,
}

#[derive(Deserialize)]
pub(super) struct Group {
    pub(super) status: String,
    pub(super) members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceAccount {
    pub(super) parent: String,
    pub(super) secret_key: String,
    pub(super) status: String,
    #[serde(default)]
    pub(super) session_policy: Value,
    #[serde(default)]
    pub(super) name: String,
    #[serde(default)]
    pub(super) description: String,
    pub(super) expiration: Option<String>,
    /// Of its LDAP user, as DNs.
    pub(super) groups: Option<Vec<String>>,
    #[serde(default)]
    pub(super) claims: Value,
}

#[derive(Deserialize)]
pub(super) struct Mapping {
    /// Names, separated by commas.
    pub(super) policy: String,
}

impl Minio {
    pub(super) async fn connect(alias: Alias, trust: &Trust) -> Result<Self, ClientError> {
        let store = Store::new(alias, trust)?.external();
        let info = info(&store).await?;
        let iam = Iam::read(admin(&store, "export-iam").await?)?;
        // Anybody else may be shown only some of the buckets.
        let key = &store.alias().access_key;
        if iam.users.contains_key(key) || iam.service_accounts.contains_key(key) {
            return Err(needs_root(&store));
        }
        let deployment = info["deploymentID"].as_str().ok_or_else(|| not_minio(&store))?.to_owned();
        let store = match info["region"].as_str().filter(|region| !region.is_empty()) {
            Some(region) if region.bytes().all(|b| b.is_ascii_graphic()) => store.in_region(region),
            _ => store,
        };
        Ok(Self { s3: S3::new(store), deployment, iam, encrypts_all: encrypts_all(&info) })
    }

    /// A response that MinIO encrypts with the caller's secret key.
    pub(super) async fn decrypted(&self, route: &str) -> Result<Vec<u8>, ClientError> {
        let body =
            self.s3.fetch(&Request::new(Method::GET, &format!("{ADMIN_PATH}/{route}"))).await?;
        minio_body::open(&self.s3.store().alias().secret_key, &body).ok_or_else(|| {
            ClientError::job_failed(format!("MinIO's {route}"), "the response can't be decrypted")
        })
    }

    /// In bytes; 0 for none.
    pub(super) async fn quota(&self, bucket: &str) -> Result<u64, ClientError> {
        let request = Request::new(Method::GET, &format!("{ADMIN_PATH}/get-bucket-quota"));
        let Some(body) = optional(self.s3.fetch(&request.query("bucket", bucket)).await)? else {
            return Ok(0);
        };
        let quota: Value = serde_json::from_slice(&body).map_err(|_| not_minio(self.s3.store()))?;
        let mut sizes = ["size", "quota"].into_iter().filter_map(|name| quota[name].as_u64());
        Ok(sizes.find(|bytes| *bytes > 0).unwrap_or(0))
    }
}

/// Reads the switch from the environments of MinIO's servers, the only place where it can be set.
fn encrypts_all(info: &Value) -> bool {
    let mut servers = info["servers"].as_array().into_iter().flatten();
    servers.any(|server| server["minio_env_vars"]["MINIO_KMS_AUTO_ENCRYPTION"] == "on")
}

/// Whether MinIO accepts an alias as that of an administrator; `None` if the server is no MinIO.
pub async fn check_credentials(store: &Store) -> Option<Result<(), ClientError>> {
    match info(store).await {
        Err(error) if error.exit_code() != 4 => None,
        result => Some(result.map(drop)),
    }
}

async fn info(store: &Store) -> Result<Value, ClientError> {
    serde_json::from_slice(&admin(store, "info").await?).map_err(|_| not_minio(store))
}

/// The first try is sent without retries, so that a wrong address fails at once.
async fn admin(store: &Store, route: &str) -> Result<Vec<u8>, ClientError> {
    let path = format!("{ADMIN_PATH}/{route}");
    let response = store.send(Ask::s3(&Method::GET, &format!("/{path}"))).await?;
    let status = response.status().as_u16();
    let body = store.body(response).await.map_err(harmless);
    if body.is_err() || matches!(status, 429 | 500 | 502..=504) {
        let alias = store.alias();
        let s3 = S3::new(store.with_credentials(&alias.access_key, &alias.secret_key));
        // If the retries fail too, the first response tells why.
        if let Ok(body) = s3.fetch(&Request::new(Method::GET, &path)).await {
            return Ok(body);
        }
    }
    let body = body?;
    if status == 200 {
        return Ok(body);
    }
    // A failed export is reported in XML.
    if let (500, Some(error)) = (status, Element::parse(&body)) {
        let message = error.text_at("Message");
        // What follows quotes the stored record, which may have a secret.
        let cause = message.split(", error found in").next().unwrap_or_default();
        return Err(ClientError::job_failed(format!("MinIO's {route}"), cause));
    }
    let error: Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(match (status, error["Code"].as_str(), error["Message"].as_str()) {
        (403, Some("AccessDenied"), _) => needs_root(store),
        (403 | 500 | 503, Some(code), Some(message)) => {
            ClientError::refused(status, code, &format!("{}: {message}", store.alias().url))
        }
        _ => not_minio(store),
    })
}

pub(super) fn needs_root(store: &Store) -> ClientError {
    let message = format!("a migration needs the root credentials of {}", store.alias().url);
    ClientError::refused(403, "AccessDenied", &message)
        .with_remedy("set them with `lakeport alias set NAME URL KEY SECRET`")
}

fn not_minio(store: &Store) -> ClientError {
    ClientError::usage(
        format!("{} is not a MinIO server that can export its users", store.alias().url),
        "name MinIO first and Lakeport second, and use MinIO's S3 port; `mc admin cluster iam export` must work there",
    )
}

impl Iam {
    fn read(export: Vec<u8>) -> Result<Self, ClientError> {
        let zip =
            &mut ZipArchive::new(Cursor::new(export)).map_err(|_| unreadable("the archive"))?;
        Ok(Self {
            policies: member(zip, "policies.json")?,
            users: member(zip, "users.json")?,
            groups: member(zip, "groups.json")?,
            service_accounts: member(zip, "svcaccts.json")?,
            user_policies: member(zip, "user_mappings.json")?,
            group_policies: member(zip, "group_mappings.json")?,
            external_policies: member(zip, "stsuser_mappings.json")?,
        })
    }
}

fn member<T: DeserializeOwned>(
    zip: &mut ZipArchive<Cursor<Vec<u8>>>,
    name: &str,
) -> Result<T, ClientError> {
    let file = zip.by_name(&format!("iam-assets/{name}")).map_err(|_| unreadable(name))?;
    serde_json::from_reader(BufReader::new(file.take(ANSWER_MAX_BYTES as u64)))
        .map_err(|_| unreadable(name))
}

/// Without the parser's message, which may quote a secret.
fn unreadable(what: &str) -> ClientError {
    let message = format!("{what} is missing or malformed; check `mc admin cluster iam export`");
    ClientError::job_failed("MinIO's export of users", message)
}
