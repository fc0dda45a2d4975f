//! The environment of a MinIO deployment: what is honoured of it, and a warning for the rest.

const HONOURED: [&str; 6] = [
    "MINIO_DELTA_SHARING_ENDPOINT",
    "MINIO_ROOT_PASSWORD",
    "MINIO_ROOT_PASSWORD_FILE",
    "MINIO_ROOT_USER",
    "MINIO_ROOT_USER_FILE",
    "MINIO_VOLUMES",
];

/// The beginnings of names, with what to use instead.
const REPLACEMENTS: [(&str, &str); 13] = [
    ("MINIO_ACCESS_KEY", "set MINIO_ROOT_USER"),
    ("MINIO_SECRET_KEY", "set MINIO_ROOT_PASSWORD"),
    ("MINIO_ADDRESS", "set LAKEPORT_ADDRESS"),
    ("MINIO_CONSOLE_ADDRESS", "set LAKEPORT_CONSOLE_ADDRESS"),
    ("MINIO_BROWSER_REDIRECT_URL", "set LAKEPORT_CONSOLE_URL"),
    ("MINIO_DOMAIN", "set LAKEPORT_DOMAIN"),
    ("MINIO_REGION", "set LAKEPORT_REGION"),
    ("MINIO_SITE_REGION", "set LAKEPORT_REGION"),
    ("MINIO_OPTS", "pass the options on the command line"),
    ("MINIO_IDENTITY_LDAP", "use `lakeport admin idp ldap add`"),
    ("MINIO_IDENTITY_OPENID", "use `lakeport admin idp openid add`"),
    ("MINIO_PROMETHEUS", "use `lakeport admin prometheus generate`"),
    (
        "MINIO_KMS",
        "objects are NOT encrypted by default; run `lakeport admin config set ALIAS encryption.default sse-s3`",
    ),
];

/// Logs names only: the values may be secrets.
pub(crate) fn warn_about_ignored() {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in
        names.filter(|name| name.starts_with("MINIO_") && !HONOURED.contains(&name.as_str()))
    {
        match REPLACEMENTS.iter().find(|(start, _)| name.starts_with(start)) {
            Some((_, instead)) => tracing::warn!("{name} is ignored: {instead}"),
            None => tracing::warn!("{name} is ignored"),
        }
    }
}
