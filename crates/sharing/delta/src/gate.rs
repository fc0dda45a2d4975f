//! Chooses the response format and the protocol for a client. The files have been fitted to its needs before.

use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use lakeport_diagnostics::clients::Quirk;
use lakeport_table_read::{Feature, Needs, TableProtocol};

/// Chooses the response format. `needed` are the features that the response uses, and `possible`
/// those that other versions of the table may use: clients ask once and keep the format for time
/// travel and for later commits.
pub(crate) fn choose(
    capabilities: &Capabilities,
    needs: &Needs,
    needed: &[Feature],
    possible: &[Feature],
) -> Result<Format, Error> {
    let reads = |feature: &Feature| capabilities.delta && !needs.lacks.contains(*feature);
    // A page or a poll continues with the files that were chosen for its first request.
    if !needed.iter().all(reads) {
        return Err(Error::parameter(
            "the query began with other capabilities: query the table again",
        ));
    }
    // Power BI asks again before every query, and has no time travel.
    let possible = if capabilities.client.has(Quirk::ReadsSomeDelta) { &[][..] } else { possible };
    if capabilities.parquet && !needed.iter().chain(possible).any(reads) {
        Ok(Format::Parquet)
    } else {
        Ok(Format::Delta)
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use Format::{Delta, Parquet};
    use lakeport_diagnostics::clients::Client;

    const VECTORS: [Feature; 1] = [Feature::DeletionVectors];

    fn client(parquet: bool, delta: bool, features: &[&str]) -> Capabilities {
        let reader_features = features.iter().map(|f| (*f).to_owned()).collect();
        Capabilities { parquet, delta, reader_features, ..Capabilities::default() }
    }

    fn chosen(client: &Capabilities, needed: &[Feature], possible: &[Feature]) -> Option<Format> {
        choose(client, &client.needs(false), needed, possible).ok()
    }

    #[test]
    fn power_bi_gets_the_delta_format_only_where_it_is_needed() {
        let other = client(true, true, &["deletionvectors"]);
        let power_bi =
            Capabilities { client: Client::of("Delta-Sharing-PowerBI"), ..other.clone() };
        assert_eq!(chosen(&other, &[], &VECTORS), Some(Delta));
        assert_eq!(chosen(&power_bi, &[], &VECTORS), Some(Parquet));
        assert_eq!(chosen(&power_bi, &VECTORS, &[]), Some(Delta));
    }

    #[test]
    fn the_delta_format_is_chosen_for_features_that_the_client_reads() {
        assert_eq!(chosen(&client(true, false, &[]), &[], &[]), Some(Parquet));
        assert_eq!(chosen(&client(true, true, &[]), &[], &VECTORS), Some(Parquet));
        assert_eq!(chosen(&client(false, true, &[]), &[], &[]), Some(Delta));
        assert_eq!(chosen(&client(true, true, &["deletionvectors"]), &VECTORS, &[]), Some(Delta));
    }

    #[test]
    fn files_that_were_chosen_for_other_capabilities_are_refused() {
        assert_eq!(chosen(&client(true, false, &["deletionvectors"]), &VECTORS, &[]), None);
        assert_eq!(chosen(&client(true, true, &[]), &VECTORS, &[]), None);
    }
}
