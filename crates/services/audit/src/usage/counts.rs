//! What one record counts for, in usage and in the summary of activity.

use lakeport_admin_api::{AuditEvent, AuditPurpose, AuditRecord, UsageCounts};
use lakeport_gateway::audit::is_doctor_token;

/// Whether the owner's doctor made the request. A node of 0.3.0 records its token, but no purpose.
pub(crate) fn is_doctors(record: &AuditRecord) -> bool {
    let token = record.token_id.as_deref().and_then(|id| id.parse().ok());
    record.principal.is_none() && token.is_some_and(is_doctor_token)
}

pub(crate) fn counts_of(record: &AuditRecord) -> UsageCounts {
    let mut counts = UsageCounts::default();
    let is_answered = record.http_status.is_some_and(|status| status < 400);
    if !is_answered || is_doctors(record) {
        return counts;
    }
    match (&record.event, &record.purpose) {
        (AuditEvent::Read, _) => counts.bytes_downloaded = record.bytes,
        (AuditEvent::Query, None | Some(AuditPurpose::NextPage)) => {
            counts.queries = u64::from(record.purpose.is_none());
            counts.queries_without_listing = u64::from(record.files_listed.is_none());
            counts.files_listed = record.files_listed.unwrap_or(0);
            counts.bytes_listed = record.bytes_listed.unwrap_or(0);
            counts.rows_listed = record.rows_listed.unwrap_or(0);
            counts.files_without_row_count = record.files_without_row_count.unwrap_or(0);
            if is_portal_download(record) {
                counts.bytes_downloaded = record.bytes;
            }
        }
        _ => {}
    }
    counts
}

/// Such a query has the rows in its own response.
fn is_portal_download(record: &AuditRecord) -> bool {
    record.api == "sharing"
        && record.method == "GET"
        && record.path.as_deref().is_some_and(|path| path.ends_with("/download"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_gateway::audit::doctor_token_id;
    use uuid::Uuid;

    fn query() -> AuditRecord {
        AuditRecord { event: AuditEvent::Query, http_status: Some(200), ..AuditRecord::default() }
    }

    #[test]
    fn a_query_of_an_earlier_release_has_an_unknown_listing() {
        let expected =
            UsageCounts { queries: 1, queries_without_listing: 1, ..UsageCounts::default() };
        assert_eq!(counts_of(&query()), expected);
    }

    #[test]
    fn a_later_page_adds_only_its_files() {
        let purpose = Some(AuditPurpose::NextPage);
        let page = AuditRecord { purpose, files_listed: Some(2), ..query() };
        assert_eq!(counts_of(&page), UsageCounts { files_listed: 2, ..UsageCounts::default() });
    }

    #[test]
    fn doctors_previews_and_failures_count_for_nothing() {
        let token_id = Some(doctor_token_id(Uuid::nil()).to_string());
        for record in [
            AuditRecord { token_id, ..query() },
            AuditRecord { purpose: Some(AuditPurpose::Preview), ..query() },
            AuditRecord { purpose: Some(AuditPurpose::Pending), ..query() },
            AuditRecord { http_status: Some(400), ..query() },
            AuditRecord { http_status: None, ..query() },
        ] {
            assert_eq!(counts_of(&record), UsageCounts::default(), "{record:?}");
        }
    }
}
