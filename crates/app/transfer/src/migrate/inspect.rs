//! Finds files on MinIO's drives with the call behind `mc support inspect`.
//!
//! The response is the byte 1, a key, and a ZIP archive in chunks of 16 KiB under AES-GCM. A chunk's nonce ends with its
//! number, from 1. Its associated data is a flag for the last chunk, and the tag of empty data under number 0.

use super::minio::{ADMIN_PATH, Minio};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use lakeport_client::ClientError;
use lakeport_client::s3::Request;
use reqwest::Method;
use std::collections::BTreeSet;
use std::io::Cursor;
use zip::ZipArchive;

const SEALED_CHUNK_BYTES: usize = 16 * 1024 + 16;
/// A response that fails so often has not broken off by chance.
const READS_MAX: usize = 3;

impl Minio {
    /// The paths in a bucket's folder that match a glob on any drive. `OutcomeUnknown`: the response was too long or broke off.
    pub(super) async fn files(
        &self,
        bucket: &str,
        glob: &str,
    ) -> Result<BTreeSet<String>, ClientError> {
        let request = Request::new(Method::GET, &format!("{ADMIN_PATH}/inspect-data"));
        let request = request.query("volume", bucket).query("file", glob);
        let mut body = self.s3.store().body(self.s3.send(&request).await?).await;
        // `fetch` would also repeat a response that is too long, and would not tell it from an outage.
        for _ in 1..READS_MAX {
            if body.is_ok() {
                break;
            }
            body = self.s3.store().body(self.s3.send(&request).await?).await;
        }
        let archive = open(body?);
        let files = archive.and_then(|archive| files_in(archive, bucket));
        files.ok_or_else(|| {
            ClientError::job_failed(
                "MinIO's inspect-data",
                "the response is malformed or incomplete",
            )
        })
    }
}

fn open(mut body: Vec<u8>) -> Option<Vec<u8>> {
    let (head, sealed) = body.split_at_mut_checked(33)?;
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, head.strip_prefix(&[1])?).ok()?);
    let nonce = |number: u32| {
        let mut nonce = [0; 12];
        nonce[8..].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    };
    let mut tag = Vec::new();
    let mut plain = Vec::new();
    key.seal_in_place_append_tag(nonce(0), Aad::empty(), &mut tag).ok()?;
    let mut chunks = sealed.chunks_mut(SEALED_CHUNK_BYTES).zip(1..).peekable();
    while let Some((chunk, number)) = chunks.next() {
        let flag = if chunks.peek().is_none() { 0x80 } else { 0 };
        let associated = Aad::from([&[flag], &tag[..]].concat());
        plain.extend_from_slice(key.open_in_place(nonce(number), associated, chunk).ok()?);
    }
    Some(plain)
}

/// A name begins with its host and drive. If anything matched, the archive also has each drive's `format.json`.
fn files_in(archive: Vec<u8>, bucket: &str) -> Option<BTreeSet<String>> {
    let archive = ZipArchive::new(Cursor::new(archive)).ok()?;
    let names = archive.file_names().collect::<Result<Vec<_>, _>>().ok()?;
    if names.iter().any(|name| name == "GetRawData-err.txt") {
        return None;
    }
    let drives = names.iter().filter_map(|name| name.strip_suffix(".minio.sys/format.json"));
    let folders: Vec<String> = drives.map(|drive| format!("{drive}{bucket}/")).collect();
    let found =
        names.iter().filter(|name| name.contains('/') && !name.ends_with(".minio.sys/format.json"));
    found
        .map(|name| folders.iter().find_map(|folder| name.strip_prefix(folder)).map(str::to_owned))
        .collect()
}
