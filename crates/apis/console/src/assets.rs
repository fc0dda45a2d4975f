//! The files of the console and the portal, compiled into the binary as they are written: there is no build step.

use crate::response::secured;
use axum::Router;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{Request, StatusCode};
use lakeport_gateway::{PAGE_POLICY, PORTAL};

macro_rules! files {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("../assets/", $name)))),+] };
}

type Files = &'static [(&'static str, &'static str)];

const COMMON: Files = files!["style.css" "icon.svg" "dom.js" "format.js" "dialog.js" "grid.js" "rows.js" "requests.js" "snippets.js"];
const OF_CONSOLE: Files = files![
    "index.html" "main.js" "api.js" "chart.js" "catalog.js" "search.js" "upload.js" "remedies.js" "pages/backup-setup.js"
    "pages/access.js" "pages/activity.js" "pages/audit.js" "pages/browser.js" "pages/bucket-rules.js" "pages/buckets.js"
    "pages/cluster.js" "pages/groups.js" "pages/import.js" "pages/maintenance.js" "pages/object.js" "pages/overview.js"
    "pages/protection.js" "pages/recipients.js" "pages/settings.js" "pages/share-rules.js" "pages/share-tables.js"
    "pages/shares.js" "pages/sign-in.js" "pages/tables.js" "pages/tokens.js" "pages/properties.js" "changes.js" "permissions.js"
    "pages/import-questions.js" "pages/table-edits.js" "pages/table-restore.js" "summary.js" "consequences.js" "versions.js" "pages/dropped.js"
    "pages/object-edits.js" "pages/recovery-window.js" "pages/grants.js" "pages/table-access.js" "pages/table-connect.js"
    "pages/table-names.js" "pages/table-reads.js" "flags.js" "pages/namespaces.js" "pages/share-outcome.js"
    "pages/share-picker.js" "pages/share-sources.js" "pages/share-states.js" "pages/usage.js" "pages/table-mirror.js"
];
const OF_PORTAL: Files = files!["portal.html" "portal.js" "portal-api.js" "portal-pages.js"];

pub(crate) fn serve<B>(request: &Request<B>) -> Response {
    let name = match request.uri().path().trim_start_matches('/') {
        "" => "index.html",
        name => name,
    };
    match COMMON
        .iter()
        .chain(OF_CONSOLE)
        .find(|(known, _)| *known == name && request.method().is_safe())
    {
        Some((name, text)) => file(name, text),
        None => (
            StatusCode::NOT_FOUND,
            "This is the port of Lakeport's web console. S3 and the other APIs have another one.\n",
        )
            .into_response(),
    }
}

/// The portal's files, for the port of the APIs.
pub(crate) fn portal() -> Router {
    let mut router =
        Router::new().route(&format!("{PORTAL}/"), get(Redirect::temporary("../portal")));
    for &(name, text) in COMMON.iter().chain(OF_PORTAL) {
        let path = match name {
            "portal.html" => PORTAL.to_owned(),
            _ => format!("{PORTAL}/{name}"),
        };
        // Objects are served from the same origin, and a page among them must not reach this one's window.
        let isolation = [("cross-origin-opener-policy", "same-origin")];
        router =
            router.route(&path, get(move || async move { (isolation, secured(file(name, text))) }));
    }
    router
}

fn file(name: &str, text: &'static str) -> Response {
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    (
        [
            (CONTENT_TYPE, content_type),
            (CONTENT_SECURITY_POLICY, PAGE_POLICY),
            (CACHE_CONTROL, "no-cache"),
        ],
        text,
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use lakeport_diagnostics::Code;
    use std::collections::BTreeMap;

    #[test]
    fn there_is_a_remedy_for_each_declared_code_and_no_other() {
        let (_, rest) =
            include_str!("../assets/remedies.js").split_once("const REMEDIES = {\n").unwrap();
        let lines = rest.lines().take_while(|line| *line != "};");
        let remedies: BTreeMap<_, _> =
            lines.map(|line| line.trim().split_once(": ").unwrap()).collect();
        let declared: BTreeMap<_, _> = Code::ALL.iter().copied().collect();
        assert_eq!(Vec::from_iter(remedies.keys()), Vec::from_iter(declared.keys()));
        for (code, remedy) in remedies {
            let used = remedy.strip_prefix("({ ").and_then(|rest| rest.split_once(" }"));
            for name in used.into_iter().flat_map(|(names, _)| names.split(", ")) {
                assert!(declared[code].contains(&name), "{code} has no parameter {name}");
            }
        }
    }
}
