//! Which clients can read a table correctly, and in which format. Only features in use cause a refusal.

use crate::api::FoundTable;
use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use lakeport_diagnostics::clients::Quirk;
use lakeport_sharing_pipeline::TableView;
use lakeport_table_read::{ColumnMapping, Feature, Readability, TableProtocol, rewrites_files};

const REWRITE_REMEDY: &str =
    "or ask the provider to share the table with `--rewrite on`, which makes it plain Parquet";

/// Chooses the response format. `needed` are the features that the response uses, and `possible`
/// those that other versions of the table may use: clients ask once and keep the format for time
/// travel and for later commits. Fails with an `UNSUPPORTED_OPERATION` that names the feature the
/// client lacks.
pub(crate) fn choose(
    capabilities: &Capabilities,
    needed: &[Feature],
    possible: &[Feature],
) -> Result<Format, Error> {
    if !capabilities.delta {
        return match needed {
            [] => Ok(Format::Parquet),
            _ => Err(needs_delta_format(needed)),
        };
    }
    let lacking = needed.iter().filter(|f| !capabilities.reads(**f));
    let lacking = lacking.map(ToString::to_string).collect::<Vec<_>>();
    if let Some((feature, more)) = lacking.split_first() {
        let more = if more.is_empty() {
            String::new()
        } else {
            format!(" (nor is {})", more.join(" or "))
        };
        return Err(Error::unsupported(format!(
            "the table uses {feature}, which is not among the client's reader features{more}: use a \
             client that supports it, such as a current Delta connector for Spark; {REWRITE_REMEDY}"
        )));
    }
    // Power BI asks again before every query, and has no time travel.
    let possible = if capabilities.client.has(Quirk::ReadsSomeDelta) { &[][..] } else { possible };
    let mut features = needed.iter().chain(possible);
    if capabilities.parquet && !features.any(|f| capabilities.reads(*f)) {
        Ok(Format::Parquet)
    } else {
        Ok(Format::Delta)
    }
}

/// Refuses the files of a snapshot to a connector that would fail on them or load wrong rows. The
/// `UNSUPPORTED_OPERATION` has the cause and the remedy.
pub(crate) async fn check_files(
    capabilities: &Capabilities,
    format: Format,
    found: &FoundTable,
    view: &TableView,
) -> Result<(), Error> {
    let client = capabilities.client.name;
    let has_vectors =
        capabilities.client.has(Quirk::IgnoresVectors) && view.uses_deletion_vectors().await?;
    check_announced_features(capabilities, view, has_vectors)?;
    let readability = if capabilities.client.has(Quirk::ReadsSomeDelta) && format == Format::Delta {
        view.for_power_bi().await.map_err(|error| found.explain(error))?
    } else if capabilities.client.has(Quirk::ReadsBareFiles)
        && !rewrites_files(&found.table.options)
    {
        view.for_tableau().await
    } else {
        return Ok(());
    };
    match readability {
        Readability::Unreadable(cause) => Err(Error::unsupported(format!(
            "{client} can't read this table, because {cause}: ask the provider to share it with `--rewrite on`"
        ))),
        Readability::Readable | Readability::Unknown => Ok(()),
    }
}

/// Refuses the features that a client announces, but would read wrong rows with.
pub(crate) fn check_announced_features(
    capabilities: &Capabilities,
    view: &TableView,
    has_vectors: bool,
) -> Result<(), Error> {
    let client = capabilities.client;
    let table = view.snapshot();
    let cause = if has_vectors && client.has(Quirk::IgnoresVectors) {
        "it would show deleted rows"
    } else if client.has(Quirk::IgnoresFieldIds)
        && table.schema.mapping == ColumnMapping::Id
        && table.schema_features().contains(&Feature::ColumnMapping)
    {
        "it would show nulls for columns that are mapped by ID"
    } else {
        return Ok(());
    };
    Err(Error::unsupported(format!(
        "{} can't read this table, because {cause}: attach the share at its Iceberg endpoint, {REWRITE_REMEDY}",
        client.name
    )))
}

/// The protocol without newer features that the response does not use and the client does not list by that exact name.
/// Clients refuse a feature they don't know, and delta-rs adds `variantType` to every table with deletion vectors.
pub(crate) fn protocol_for(
    capabilities: &Capabilities,
    protocol: &TableProtocol,
    needed: &[Feature],
) -> TableProtocol {
    let is_kept = |name: &String| {
        let name = name.to_ascii_lowercase();
        let base = name.strip_suffix("-preview").unwrap_or(&name);
        let is_unused = |f: &Feature| f.wire_names().contains(&base) && !needed.contains(f);
        let newer = [Feature::TypeWidening, Feature::Variant];
        capabilities.reader_features.contains(&name) || !newer.iter().any(is_unused)
    };
    // Delta 4.0 knows shredding only by the name of its preview.
    let stable = "variantShredding";
    let preview = "variantShredding-preview";
    let is_listed = |name: &str| capabilities.reader_features.contains(&name.to_ascii_lowercase());
    let mut protocol = protocol.clone();
    let lists = [&mut protocol.reader_features, &mut protocol.writer_features];
    for features in lists.into_iter().flatten() {
        features.retain(is_kept);
        if is_listed(preview) && !is_listed(stable) && features.iter().any(|name| name == stable) {
            features.retain(|name| !name.starts_with(stable));
            features.push(preview.to_owned());
        }
    }
    protocol
}

/// The error for a request in the parquet format.
pub(crate) fn needs_delta_format(needed: &[Feature]) -> Error {
    let names: Vec<String> = needed.iter().map(ToString::to_string).collect();
    let python_lacks =
        |f: &Feature| matches!(f, Feature::TypeWidening | Feature::Variant | Feature::Geospatial);
    let python =
        if needed.iter().any(python_lacks) { "" } else { "; in Python pass use_delta_format=True" };
    Error::unsupported(format!(
        "the table uses {}, which needs a client that requests responseformat=delta: in Spark \
         load the table again with the option responseFormat=delta{python}; {REWRITE_REMEDY}",
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_bi_gets_the_delta_format_only_where_it_is_needed() {
        let vectors = [Feature::DeletionVectors];
        let client = |agent: &str| Capabilities {
            parquet: true,
            delta: true,
            reader_features: vec!["deletionvectors".to_owned()],
            client: lakeport_diagnostics::clients::Client::of(agent),
            ..Capabilities::default()
        };
        assert_eq!(choose(&client("other"), &[], &vectors), Ok(Format::Delta));
        assert_eq!(choose(&client("Delta-Sharing-PowerBI"), &[], &vectors), Ok(Format::Parquet));
        assert_eq!(choose(&client("Delta-Sharing-PowerBI"), &vectors, &[]), Ok(Format::Delta));
    }

    #[test]
    fn negotiation() {
        use Format::{Delta, Parquet};
        let dv = [Feature::DeletionVectors];
        let both = [Feature::DeletionVectors, Feature::ColumnMapping];
        let check = |parquet, delta, features: &[&str], needed: &[Feature], expected| {
            let reader_features = features.iter().map(|f| (*f).to_owned()).collect();
            let client =
                Capabilities { parquet, delta, reader_features, ..Capabilities::default() };
            let got = choose(&client, needed, &[]).ok();
            assert_eq!(got, expected, "{parquet} {delta} {features:?} {needed:?}");
        };
        // An ordinary table.
        check(true, false, &[], &[], Some(Parquet));
        check(true, true, &[], &[], Some(Parquet));
        check(false, true, &[], &[], Some(Delta));
        // One with deletion vectors in use.
        check(true, false, &["deletionvectors"], &dv, None);
        check(true, true, &["deletionvectors"], &dv, Some(Delta));
        check(true, true, &[], &dv, None);
        check(false, true, &["deletionvectors", "columnmapping"], &both, Some(Delta));
        check(false, true, &["deletionvectors"], &both, None);
        let error = choose(&Capabilities { parquet: true, ..Capabilities::default() }, &dv, &[]);
        assert!(error.unwrap_err().message.contains("deletionVectors"));
    }
}
