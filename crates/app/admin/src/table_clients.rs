//! Tells the owner of a table which types of clients get its rows.

use lakeport_admin_api::{ClientCheck, unsendable_name};
use lakeport_diagnostics::Code;
use lakeport_table_read::{Feature, TableReport};

/// Returns the verdict for each type of client. `names` are those that recipients must send.
pub(crate) fn clients(report: &TableReport, names: &[&str]) -> Vec<ClientCheck> {
    use Feature::{ColumnMapping, DeletionVectors, TimestampNtz, TypeWidening, Variant};
    let of_python = [DeletionVectors, ColumnMapping, TimestampNtz];
    let newer = [TypeWidening, Variant, Feature::VariantShredding, Feature::Geospatial];
    let of_spark = [&of_python[..], &newer].concat();
    let all: [(&str, &[Feature]); 5] = [
        ("Spark", &of_spark),
        ("Python", &of_python),
        ("Power BI", &[DeletionVectors, ColumnMapping]),
        ("Tableau", &[]),
        ("parquet-format clients", &[]),
    ];
    let check = |(client, supported): (&str, &[Feature])| {
        let (readable, reason) = match names.iter().find_map(|n| unsendable_name(client, n)) {
            Some(problem) => (Some(false), Some(problem)),
            None => verdict(report, client, supported),
        };
        ClientCheck { client: client.to_owned(), readable, reason }
    };
    all.into_iter().map(check).collect()
}

fn verdict(
    report: &TableReport,
    client: &str,
    supported: &[Feature],
) -> (Option<bool>, Option<String>) {
    if !report.readable_as_delta {
        return (Some(false), Some("Delta can't express it".to_owned()));
    }
    let Some(faults) = &report.faults_without_copies else {
        return (Some(true), None);
    };
    let lacking = Vec::from_iter(report.features.iter().filter(|f| !supported.contains(f)));
    let cause = if lacking.is_empty() {
        faults.iter().find(|fault| fault.client == client).map(|fault| fault.cause.clone())
    } else {
        let names = Vec::from_iter(lacking.iter().map(ToString::to_string));
        Some(format!("it uses {}", names.join(", ")))
    };
    let Some(cause) = cause else {
        return (Some(true), None);
    };
    // A splice may remove any fault but deleted rows.
    let readable = lacking.contains(&&Feature::DeletionVectors).then_some(false);
    (readable, Some(format!("{cause}; share it {}", Code::RewriteNeeded.advice())))
}
