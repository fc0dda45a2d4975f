use super::cursor::Cursor;
use super::grouping::Grouping;
use super::missing;
use crate::ApplyError;
use crate::index::keys::{self, UploadId, table};
use crate::index::limits::MAX_PAGE;
use crate::index::rows;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{ListUploads, Reason, Upload, UploadPage};
use prost::Message;

/// One page of uploads under way and common prefixes: by key, then by upload id.
pub(super) fn run(rows: &dyn Rows, q: &ListUploads) -> Result<AnswerKind, ApplyError> {
    if rows::bucket_head(rows, q.bucket_id)?.is_none() {
        return Ok(missing(Reason::NoSuchBucket));
    }
    let requested = usize::try_from(q.max_uploads).unwrap_or(usize::MAX);
    page(rows, q, requested.min(MAX_PAGE)).map(AnswerKind::Uploads)
}

fn page(rows: &dyn Rows, q: &ListUploads, max_items: usize) -> Result<UploadPage, ApplyError> {
    let grouping = Grouping { prefix: q.prefix.as_bytes(), delimiter: q.delimiter.as_bytes() };
    let mut page = UploadPage::default();
    if max_items == 0 || grouping.is_hopeless() {
        return Ok(page);
    }
    let from = first(&grouping, q);
    let mut cursor = Cursor::open(rows, table::UPLOAD, q.bucket_id, grouping.prefix, &from)?;
    let mut last = (String::new(), Bytes::new());
    while let Some((rest, value)) = cursor.next()? {
        let corrupt = || ApplyError::corrupt_row("upload row", &rest);
        let (key, id) = keys::parse_upload(&rest).ok_or_else(corrupt)?;
        if page.uploads.len() + page.common_prefixes.len() == max_items {
            page.truncated = true;
            (page.next_key_marker, page.next_upload_id_marker) = last;
            break;
        }
        if let Some(len) = grouping.common_prefix_len(key) {
            let common = &key[..len];
            let text = String::from_utf8(common.to_vec()).map_err(|_| corrupt())?;
            cursor.skip_prefix(common)?;
            last = (text.clone(), Bytes::new());
            page.common_prefixes.push(text);
            continue;
        }
        let upload = Upload::decode(value).map_err(|_| corrupt())?;
        last = (upload.key.clone(), Bytes::copy_from_slice(&id));
        page.uploads.push(upload);
    }
    Ok(page)
}

/// Where the page begins: after the marker's key, or after one upload of it.
fn first(grouping: &Grouping<'_>, q: &ListUploads) -> Vec<u8> {
    let marker: Option<UploadId> = q.upload_id_marker.as_ref().try_into().ok();
    match marker {
        Some(id) if !q.key_marker.is_empty() && !q.key_marker.contains('\0') => {
            [q.key_marker.as_bytes(), &[0], &id, &[0]].concat()
        }
        _ => grouping.first_after(q.key_marker.as_bytes()),
    }
}
