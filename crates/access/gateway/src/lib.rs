//! What all APIs share: the HTTP server, authentication, authorisation and presigned URLs.
//!
//! A request reaches the [`Listener`] (connection limits, TLS, request id), is dispatched to an API by its
//! path, is authenticated ([`Gateway::verify_sigv4`], [`Gateway::bearer`], or the S3 API's own check with the
//! same [`Gateway::credential`]) and passes [`Gateway::authorize`] before anything is read or changed.
//!
//! **Invariant:** nothing is authorised anywhere else. An approval may rest on control state confirmed
//! within 800 ms; a denial is always checked again against current state.

pub mod audit;
mod authn;
mod authz;
mod files;
mod gateway;
mod http;
mod limits;

pub use self::http::bucket_hosts::BucketHosts;
pub use self::http::cors::CorsRule;
pub use self::http::dispatch::{Apis, Fallback, Metrics, PathStyle};
pub use self::http::endpoints::{FileEndpoints, HolderHosts};
pub use self::http::health::{Health, HealthReport, ZoneReport};
pub use self::http::http_metrics::{fold_metrics, install_metrics, render_metrics};
pub use self::http::listener::{Dispatch, Listener, ListenerKind, ListenerSettings, Shutdown};
pub use self::http::passthrough::PassedThrough;
pub use self::http::request::{Ingress, PathPrefix, RequestInfo, host as request_host};
pub use self::http::revisions::{required_revision, revision_tag};
pub use self::http::routes::{BODY_TIME_MAX, Caller, Proof, Routes, SIGNED_BODY_MAX};
pub use self::http::stream_probe::stream_probe;
pub use self::http::timeouts::Timeouts;
pub use self::http::tls::{TlsFiles, TlsReloader};
pub use self::http::trusted_proxies::TrustedProxies;
pub use authn::bearer::{IssuedToken, TOKEN_PREFIX, has_bearer_token, issue_token, token_hash};
pub use authn::console::ConsoleCaller;
pub use authn::credentials::{Credential, RootCredentials, access_key_purpose};
pub use authn::error::{AuthError, Restriction};
pub use authn::issue_rate::IssueRate;
pub use authn::ldap::{
    LdapConfig, LdapError, LdapIdentity, LdapTransport, LdapUser, suspend_ldap_user,
};
pub use authn::oauth::{OauthError, OauthToken};
pub use authn::openid::{
    ProviderFound, SignIn, WebIdentity, WebIdentityError, check_jwks, role_arn,
};
pub use authn::principal::{Principal, RecipientInfo, ServiceAccount, Session};
pub use authn::recipients::{Attributes, OAUTH_TOKEN_PATH, SecretKind, expires_soon};
pub use authn::sealing::{SealError, Sealer};
pub use authn::sessions::{
    SESSION_POLICY_MAX, SESSION_TTL, SESSION_TTL_MAX, SESSION_TTL_MIN, SessionError,
    TEMPORARY_KEY_PREFIX, TemporaryCredentials,
};
pub use authn::sigv4;
pub use authz::authorize::Denied;
pub use authz::decision::{
    Ability, Examined, Explanation, Extent, Limit, MatchedStatement, NewLocations, Policies,
    Requester, Rule, Simulated, Simulation, Usable,
};
pub use authz::new_policy::{PolicyRefusal, check_bucket_policy};
pub use authz::resource::{Breadth, Context, RequestKeys, Resource};
pub use authz::vending::{TableFiles, VendError};
pub use authz::watched::{Allowed, Watched};
pub use files::converted_files::{
    CONVERTED_FOLDER, ENTRY_FOLDER, FileNames, aliased_manifest, manifest_alias,
};
pub use files::current_files::{
    CurrentFiles, GENERATED_FOLDER, GeneratedFile, is_generated_metadata, is_served_from_copies,
    split_generated,
};
pub use files::data_files::DataFiles;
pub use files::directories::{Directory, SharedAsset};
pub use files::entry_files::{EntryFile, entry_file_name, split_entry_file};
pub use files::file_url::{
    FILE_KEY_PREFIX, FileUrl, MAX_URL_TTL_S, UrlSigner, is_file_url, signing_key_has_ended,
    signing_key_purpose,
};
pub use files::grant::Grant;
pub use files::prepared_urls::PreparedUrls;
pub use files::retained_files::RetainedFiles;
pub use files::virtual_files::{REWRITTEN_FILES, VIRTUAL_VECTORS, VirtualFile, VirtualFiles};
pub use gateway::{Deps, Gateway, GatewaySettings};
pub use limits::{Arrival, RequestBody, RequestClass, Ticket};

#[doc(hidden)]
pub use authn::openid::fuzz_jwt;

/// The page for recipients. Its files and its own routes are below it.
pub const PORTAL: &str = "/_delta-sharing/portal";
/// Of the console and the portal: nothing inline and nothing from elsewhere. Trusted types leave no way to turn a string
/// into markup.
pub const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                               base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";
