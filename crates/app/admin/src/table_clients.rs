//! Tells the owner of a table which types of clients get its rows.

use lakeport_admin_api::{ClientCheck, unsendable_name};
use lakeport_table_read::{Feature, Readability, TableReport};

const REMEDY: &str = "share it with --rewrite on";

/// The verdict for each type of client. `names` are those that recipients must send. `is_filtered` says whether the
/// table has a partition filter.
pub(crate) fn clients(report: &TableReport, names: &[&str], is_filtered: bool) -> Vec<ClientCheck> {
    use Feature::{ColumnMapping, DeletionVectors, TimestampNtz, TypeWidening, Variant};
    let power_bi = if is_filtered && report.features.contains(&DeletionVectors) {
        Readability::Unreadable(Readability::VECTORS_ARE_NO_FILES)
    } else {
        report.power_bi
    };
    let of_python = [DeletionVectors, ColumnMapping, TimestampNtz];
    let newer = [TypeWidening, Variant, Feature::VariantShredding, Feature::Geospatial];
    let of_spark = [&of_python[..], &newer].concat();
    let all: [(&str, &[Feature], Readability); 5] = [
        ("Spark", &of_spark, Readability::Readable),
        ("Python", &of_python, Readability::Readable),
        ("Power BI", &[DeletionVectors, ColumnMapping], power_bi),
        ("Tableau", &[], report.tableau),
        ("parquet-format clients", &[], Readability::Readable),
    ];
    let check = |(client, supported, files): (&str, &[Feature], Readability)| {
        let (readable, reason) = match names.iter().find_map(|n| unsendable_name(client, n)) {
            Some(problem) => (Some(false), Some(problem)),
            None => verdict(report, client, supported, files),
        };
        ClientCheck { client: client.to_owned(), readable, reason }
    };
    all.into_iter().map(check).collect()
}

fn verdict(
    report: &TableReport,
    client: &str,
    supported: &[Feature],
    files: Readability,
) -> (Option<bool>, Option<String>) {
    if !report.readable_as_delta {
        return (Some(false), Some("Delta can't express it".to_owned()));
    }
    let lacking = report.features.iter().filter(|f| !supported.contains(f));
    let lacking: Vec<String> = lacking.map(ToString::to_string).collect();
    let (readable, cause) = match files {
        _ if !lacking.is_empty() => (Some(false), format!("it uses {}", lacking.join(", "))),
        Readability::Unreadable(cause) => (Some(false), cause.to_owned()),
        Readability::Unknown => (None, "not all of its files were checked".to_owned()),
        Readability::Readable if report.failing_clients.contains(&client) => {
            (None, "see the warning about its files".to_owned())
        }
        Readability::Readable => return (Some(true), None),
    };
    (readable, Some(format!("{cause}; {REMEDY}")))
}
