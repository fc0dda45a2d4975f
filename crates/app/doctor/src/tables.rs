//! Each table, queried as each type of client does.

use crate::api::Session;
use crate::http::{BODY_MAX, Failure, below, json, send};
use crate::{Check, Run, files, iceberg_files, shell_word};
use lakeport_admin_api::{CheckResult, Finding, name_warning, unsendable_name};
use lakeport_diagnostics::clients::{CLIENTS, Client};
use lakeport_diagnostics::{Advice, Code};
use reqwest::header::USER_AGENT;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use tokio::time::{Instant, timeout_at};

/// Files of a table that are looked at.
const FILES_MAX: u64 = 10_000;
/// Below this a client spends more time on the requests for a file than on its bytes.
const SMALL_BYTES: u64 = 8 << 20;
/// A warning is given when compaction would save at least this many files.
const SAVED_FILES_MIN: u64 = 20;

/// The most capable first.
fn clients() -> Vec<Client> {
    let other = Client {
        name: "parquet-format clients",
        capabilities: "responseformat=parquet",
        ..Client::default()
    };
    CLIENTS.into_iter().filter(|client| !client.capabilities.is_empty()).chain([other]).collect()
}

struct Table {
    share: String,
    schema: String,
    name: String,
}

impl Table {
    /// The command that changes an option of the table.
    fn update(&self, option: &str) -> String {
        format!("{} {option}", self.command("--table"))
    }

    /// Returns the remedy for a refusal that `--rewrite never` has caused.
    fn allow_copies(&self, failure: &Failure) -> Option<String> {
        let needs_copies = failure.to_string().contains(&Code::RewriteNeeded.advice());
        needs_copies.then(|| format!("allow copies: {}", self.update("--rewrite auto")))
    }

    /// `share update` with the table as the value of `flag`.
    fn command(&self, flag: &str) -> String {
        let share = shell_word(&self.share);
        let table = shell_word(&format!("{}/{}", self.schema, self.name));
        format!("lakeport table share update ALIAS/{share} {flag} {table}")
    }
}

/// What a query returned.
#[derive(Default)]
struct Listed {
    n_files: u64,
    n_small: u64,
    /// Hashes of the partitions that have small files.
    partitions: HashSet<u64>,
    /// The URL and size of one file of each kind.
    samples: BTreeMap<files::Kind, (String, u64)>,
}

pub(crate) async fn check_all(session: &Session<'_>, deadline: Instant, run: &mut Run<'_>) {
    let tables = list(session, run).await;
    let mut hosts = files::Hosts::new(&session.profile.endpoint);
    for (n_done, table) in tables.iter().enumerate() {
        let checked = Box::pin(check_table(session, table, &mut hosts, run));
        if timeout_at(deadline, checked).await.is_err() {
            let message = format!(
                "the time limit left {} of {} tables unchecked",
                tables.len() - n_done,
                tables.len()
            );
            run.add(Check("table", "").warning(
                Advice::PartialResult,
                message,
                "check them separately with --table SCHEMA/TABLE",
            ));
            return;
        }
    }
}

async fn list(session: &Session<'_>, run: &mut Run<'_>) -> Vec<Table> {
    let mut tables = Vec::new();
    for share in &session.shares {
        let check = Check("table", share);
        match session.list(&["shares", share, "all-tables"]).await {
            Ok((items, _)) if items.is_empty() => {
                let remedy = format!(
                    "add one: lakeport table share update ALIAS/{} --add SCHEMA:TABLE-SPEC",
                    shell_word(share)
                );
                run.add(
                    check
                        .warning(Advice::TableNotShared, "the share has no tables", remedy)
                        .with_code(Code::EmptyShare),
                );
            }
            Ok((items, _)) => tables.extend(items.iter().map(|item| Table {
                share: share.clone(),
                schema: item["schema"].as_str().unwrap_or_default().to_owned(),
                name: item["name"].as_str().unwrap_or_default().to_owned(),
            })),
            Err(failure) => {
                let message = format!("its tables can't be listed: {failure}");
                run.add(failure.classify(check.failed(message, failure.remedy())));
            }
        }
    }
    let wanted = &run.options.tables;
    let is_named = |table: &Table, name: &str| {
        format!("{}/{}", table.schema, table.name).to_lowercase() == name.to_lowercase()
    };
    for name in wanted.iter().filter(|name| !tables.iter().any(|table| is_named(table, name))) {
        let remedy = "write SCHEMA/TABLE as `lakeport table share info ALIAS/SHARE` lists it";
        let finding = Check("table", name).failed("no such table is shared", remedy);
        run.add(finding.with_code(Code::TableNotInShare));
    }
    tables.retain(|table| wanted.is_empty() || wanted.iter().any(|name| is_named(table, name)));
    tables
}

async fn check_table(
    session: &Session<'_>,
    table: &Table,
    hosts: &mut files::Hosts,
    run: &mut Run<'_>,
) {
    let name = format!("{}.{}.{}", table.share, table.schema, table.name);
    let check = Check("table", &name);
    let mut readers = Vec::new();
    let mut refusals = Vec::new();
    let mut listed = None;
    let names = [&*table.share, &*table.schema, &*table.name];
    for client in clients() {
        match query(session, table, client, listed.is_none()).await {
            Ok(found) => {
                if names.iter().all(|name| unsendable_name(client.name, name).is_none()) {
                    readers.push(client.name);
                }
                match &mut listed {
                    Some(Listed { samples, .. }) => {
                        for (kind, file) in found.samples {
                            samples.entry(kind).or_insert(file);
                        }
                    }
                    None => listed = Some(found),
                }
            }
            Err(failure) => refusals.push((client.name, failure)),
        }
    }
    let Some(listed) = listed else {
        if let Some((_, failure)) = refusals.first() {
            report_refused(session, check, table, failure, hosts, run).await;
        }
        return;
    };
    let iceberg = load_as_iceberg(session, table).await;
    if let Some(Ok(loaded)) = &iceberg {
        if iceberg_files::check(session, Check("iceberg", &name), loaded, hosts, run).await {
            readers.push("Iceberg clients");
        }
        check_types(check, table, loaded, run);
    }
    if !readers.is_empty() {
        run.add(check.ok(format!("readable by {}", readers.join(", "))));
    }
    if let Some(warning) = name_warning(&names) {
        run.add(check.warning(
            Advice::ClientCannotRead,
            warning.message(),
            "use letters, digits, '_' and '-' in names",
        ));
    }
    for (client, failure) in refusals {
        let message = format!("not readable by {client}: {failure}");
        run.add(match failure.status() {
            Some(400) => check.warning(
                Advice::ClientCannotRead,
                message,
                table.allow_copies(&failure).unwrap_or_else(|| {
                    "these recipients need another client, unless the message has a remedy"
                        .to_owned()
                }),
            ),
            _ => failure.classify(check.failed(message, failure.remedy())),
        });
    }
    if let Some(Err(failure)) = iceberg {
        let remedy = match (failure.status(), failure.is_from_server()) {
            (Some(400..429 | 501), true) => {
                "these recipients need a Delta Sharing client, unless the message has a remedy"
            }
            _ => failure.remedy(),
        };
        let remedy = table.allow_copies(&failure).unwrap_or_else(|| remedy.to_owned());
        let message = format!("not readable by Iceberg clients: {failure}");
        run.add(failure.classify(check.warning(Advice::ClientCannotRead, message, remedy)));
    }
    run.add(check_sizes(Check("file-sizes", &name), table, &listed));
    for (kind, (url, size)) in &listed.samples {
        files::check_read(session, Check("range", &name), *kind, url, *size, hosts, run).await;
    }
}

/// Iceberg clients announce no types, so the server can't refuse those that fail on a table's metadata.
fn check_types(check: Check<'_>, table: &Table, loaded: &Value, run: &mut Run<'_>) {
    let schemas = loaded["metadata"]["schemas"].to_string();
    let is_used = |name: &&str| {
        let mut places = ["type", "element", "key", "value"].into_iter();
        places.any(|place| schemas.contains(&format!(r#""{place}":"{name}"#)))
    };
    let used = Vec::from_iter(["variant", "geometry", "geography"].into_iter().filter(is_used));
    let clients = match used[..] {
        ["variant"] => "PyIceberg and Spark 3",
        _ => "PyIceberg, Spark 3 and Spark 4.1's Delta Sharing connector",
    };
    if !used.is_empty() {
        run.add(check.warning(
            Advice::ClientCannotRead,
            format!("it uses {}, on which clients such as {clients} can fail", used.join(", ")),
            format!("to give them JSON text and WKB: {}", table.update("--rewrite on")),
        ));
    }
}

/// Reports on a table that no Delta Sharing client can read.
async fn report_refused(
    session: &Session<'_>,
    check: Check<'_>,
    table: &Table,
    failure: &Failure,
    hosts: &mut files::Hosts,
    run: &mut Run<'_>,
) {
    // A table with missing or encrypted files loads too, so the refusal must be one that concerns only Delta.
    let is_about_delta = failure.status() == Some(400)
        && [Code::RewriteNeeded.advice().as_str(), "recipients can", "apart from case"]
            .iter()
            .any(|words| failure.to_string().contains(words));
    if is_about_delta
        && let Some(Ok(loaded)) = load_as_iceberg(session, table).await
        && iceberg_files::check(session, Check("iceberg", check.1), &loaded, hosts, run).await
    {
        run.add(check.ok("readable by Iceberg clients"));
        let remedy = table.allow_copies(failure).unwrap_or_else(|| {
            "these recipients need an Iceberg client, unless the message has a remedy".to_owned()
        });
        run.add(check.warning(
            Advice::ClientCannotRead,
            format!("not readable by Delta Sharing clients: {failure}"),
            remedy,
        ));
        return;
    }
    let skipped = needs_recipient(check, session, failure);
    run.add(skipped.unwrap_or_else(|| unreadable(check, table, failure)));
}

/// The finding about a table whose filter needs what only a recipient's own token has.
fn needs_recipient(check: Check<'_>, session: &Session<'_>, failure: &Failure) -> Option<Finding> {
    let profile = &session.profile;
    let code = Code::RecipientAttributeNeeded;
    let needs_claim = failure.to_string().contains("claim '");
    let remedy = if needs_claim && !profile.has_claims {
        "its filter uses a claim, so check it with the recipient's own profile"
    } else if !needs_claim && !profile.has_properties {
        "check it as one of them, with --recipient NAME"
    } else {
        return None;
    };
    let message = "each recipient gets its own rows";
    failure
        .is(code)
        .then(|| check.finding(CheckResult::Skipped, message, Some(remedy)).with_code(code))
}

/// The finding about a table that no client can read.
fn unreadable(check: Check<'_>, table: &Table, failure: &Failure) -> Finding {
    let failed = |remedy: &str| check.failed(format!("no client can read it: {failure}"), remedy);
    if let Some(remedy) = table.allow_copies(failure) {
        return failed(&remedy).with_code(Code::RewriteNeeded);
    }
    let info = format!("`lakeport table share info ALIAS/{}`", shell_word(&table.share));
    let known: [(Code<'_>, &str); 4] = [
        (
            Code::ViewChanged { schema: &table.schema, table: &table.name },
            &format!(
                "the provider reviews the change with {info}, and approves it: {}",
                table.command("--approve-view")
            ),
        ),
        (
            Code::TableClosed,
            &format!(
                "the provider finds the cause with {info}, checks the table's column list and filters, and sets all of \
                 them again: {}",
                table.update("--columns A,B --row-filter SQL")
            ),
        ),
        (
            Code::RecipientAttributeNeeded,
            "the provider checks the share with --recipient, and sets properties with `lakeport recipient update \
             ALIAS/RECIPIENT --property NAME=VALUE`; a claim must be in the recipient's JWT",
        ),
        (
            Code::TableNotPublished,
            "the provider publishes the share, creates its branch or tag, or waits for its delay",
        ),
    ];
    if let Some((code, remedy)) = known.into_iter().find(|(code, _)| failure.is(*code)) {
        return failed(remedy).with_code(code);
    }
    match (failure.status(), failure.is_from_server()) {
        (Some(400 | 403 | 404), true) if !failure.has_diagnostics() => failed(&format!(
            "the provider removes the cause that the message names; {info} and the server's log have the details"
        )),
        (Some(400..429), true) => failed(&format!(
            "the provider repairs the table or its options (the server's log has the details), or stops sharing it: \
             {}",
            table.command("--remove")
        )),
        _ => failure.classify(failed(failure.remedy())),
    }
}

fn check_sizes(check: Check<'_>, table: &Table, listed: &Listed) -> Finding {
    let Listed { n_files, n_small, .. } = *listed;
    let first = if n_files >= FILES_MAX { "the first " } else { "" };
    if n_small - (listed.partitions.len() as u64) < SAVED_FILES_MIN {
        let plural = if n_files == 1 { "" } else { "s" };
        return check.ok(format!("{first}{n_files} file{plural}, no need for compaction"));
    }
    check.warning(
        Advice::SlowReads,
        format!("{n_small} of {first}{n_files} files are below {} MiB, and each costs clients several requests", SMALL_BYTES >> 20),
        format!(
            "compact a Delta table with `{}`, an Iceberg table with `lakeport table maintenance run \
             ALIAS/WAREHOUSE/NAMESPACE/TABLE --type icebergCompaction`",
            table.update("--maintenance 6h")
        ),
    )
}

async fn query(
    session: &Session<'_>,
    table: &Table,
    client: Client,
    all_files: bool,
) -> Result<Listed, Failure> {
    let path = ["shares", &table.share, "schemas", &table.schema, "tables", &table.name, "query"];
    let request =
        session.client.post(below(&session.profile.endpoint, &path)).bearer_auth(&session.token);
    let mut request = request.header(
        "delta-sharing-capabilities",
        format!("{};includeendstreamaction=true", client.capabilities),
    );
    if !client.agent.is_empty() {
        let agent = format!("{}/0 (lakeport-doctor)", client.agent.trim_end_matches('/'));
        request = request.header(USER_AGENT, agent);
    }
    let body = if all_files { json!({}) } else { json!({"limitHint": 1}) };
    let mut response = send(request.json(&body)).await?;
    let mut listed = Listed::default();
    let mut pending = Vec::new();
    let hasher = RandomState::new();
    let broken = |what: &str| Failure::Transport(format!("the response {what}"));
    let mut has_metadata = false;
    while let Some(chunk) = response.chunk().await? {
        pending.extend_from_slice(&chunk);
        let whole = pending.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
        for line in pending[..whole].split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
            let line: Value =
                serde_json::from_slice(line).map_err(|_| broken("is not JSON lines"))?;
            if let Some(error) = line["endStreamAction"]["errorMessage"].as_str() {
                return Err(broken(&format!("ended with an error: {error}")));
            }
            has_metadata |= line["metaData"].is_object();
            listed.add(&line["file"], &hasher);
            if listed.n_files >= FILES_MAX {
                return Ok(listed);
            }
        }
        pending.drain(..whole);
        if pending.len() > BODY_MAX {
            return Err(broken("has a line that does not end"));
        }
    }
    has_metadata.then_some(listed).ok_or_else(|| broken("has no table metadata"))
}

impl Listed {
    /// Counts a `file` of either response format.
    fn add(&mut self, file: &Value, hasher: &RandomState) {
        let add = &file["deltaSingleAction"]["add"];
        let (file, url) = if add.is_object() { (add, &add["path"]) } else { (file, &file["url"]) };
        let (Some(url), Some(size)) = (url.as_str(), file["size"].as_u64()) else {
            return;
        };
        self.n_files += 1;
        self.samples.entry(files::Kind::of(url, false)).or_insert_with(|| (url.to_owned(), size));
        let vector = &file["deletionVector"];
        if vector["storageType"] == "p"
            && let (Some(url), Some(size)) =
                (vector["pathOrInlineDv"].as_str(), vector["sizeInBytes"].as_u64())
        {
            self.samples
                .entry(files::Kind::of(url, true))
                .or_insert_with(|| (url.to_owned(), size));
        }
        if size < SMALL_BYTES {
            self.n_small += 1;
            self.partitions.insert(hasher.hash_one(file["partitionValues"].to_string()));
        }
    }
}

/// Loads the table from the share's Iceberg catalog; `None` if the profile names none.
async fn load_as_iceberg(session: &Session<'_>, table: &Table) -> Option<Result<Value, Failure>> {
    let same_host = |url: &&url::Url| url.origin() == session.profile.endpoint.origin();
    let base = session.profile.iceberg_endpoint.as_ref().filter(same_host)?;
    let load = async {
        let mut url = below(base, &["v1", "config"]);
        url.query_pairs_mut().append_pair("warehouse", &table.share);
        let config = json(send(session.get(url)).await?).await?;
        let prefix = config["overrides"]["prefix"].as_str().unwrap_or_default();
        let mut path = vec!["v1"];
        path.extend(prefix.split('/'));
        path.extend(["namespaces", &table.schema, "tables", &table.name]);
        let mut url = below(base, &path);
        url.set_query(Some("snapshots=refs"));
        // A table loads even if its metadata is too large to be examined here.
        Ok(json(send(session.get(url)).await?).await.unwrap_or_default())
    };
    Some(load.await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_chooses_the_remedy_and_an_older_server_gets_a_general_one() {
        let table = Table { share: "a".into(), schema: "s".into(), name: "t".into() };
        for (status, code, expected) in [
            (400_u16, Code::TableClosed, "--columns A,B"),
            (403, Code::RecipientAttributeNeeded, "--property"),
            (404, Code::TableNotPublished, "publishes the share"),
        ] {
            let finding = |diagnostics| {
                let status = status.try_into().unwrap();
                let message = Some("reworded".to_owned());
                unreadable(
                    Check("table", ""),
                    &table,
                    &Failure::Status { status, message, diagnostics },
                )
            };
            let new = finding(Some(vec![code.into()]));
            let old = finding(None);
            assert!(new.diagnostics[0].is(code) && new.remedy.unwrap().contains(expected));
            assert!(
                old.diagnostics.is_empty() && old.remedy.unwrap().contains("the message names")
            );
        }
    }
}
