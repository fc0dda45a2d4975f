//! The console's files, compiled into the binary as they are written: there is no build step.

use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{Request, StatusCode};

/// Nothing inline and nothing from elsewhere. Trusted types leave no way to turn a string into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! files {
    ($($name:literal)+) => { [$(($name, include_str!(concat!("../assets/", $name)))),+] };
}

const FILES: &[(&str, &str)] = &files![
    "index.html" "style.css" "icon.svg"
    "main.js" "api.js" "dom.js" "format.js" "dialog.js" "grid.js" "chart.js" "catalog.js" "upload.js"
    "pages/access.js" "pages/activity.js" "pages/audit.js" "pages/buckets.js" "pages/cluster.js" "pages/maintenance.js"
    "pages/overview.js" "pages/recipients.js" "pages/share-tables.js" "pages/shares.js" "pages/sign-in.js"
    "pages/tables.js" "pages/tokens.js"
];

pub(crate) fn serve<B>(request: &Request<B>) -> Response {
    let name = match request.uri().path().trim_start_matches('/') {
        "" => "index.html",
        name => name,
    };
    let Some((_, text)) = FILES
        .iter()
        .find(|(known, _)| *known == name && request.method().is_safe())
    else {
        return (
            StatusCode::NOT_FOUND,
            "This is the port of Lakeport's web console. S3 and the other APIs have another one.\n",
        )
            .into_response();
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    (
        [
            (CONTENT_TYPE, content_type),
            (CONTENT_SECURITY_POLICY, POLICY),
            (CACHE_CONTROL, "no-cache"),
        ],
        *text,
    )
        .into_response()
}
