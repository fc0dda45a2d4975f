//! Writes and reads the frames of a backup, one part in memory at a time.

use crate::error::Error;
use crate::key::{BackupKey, Cipher, Recipient, Slot};
use crate::manifest::{BackupId, Contents, Manifest, Summary, damaged};
use crate::repository::Repository;
use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes};
use lakeport_env::Randomness;
use lakeport_metadata::Plane;
use lakeport_types::{IndexGroupId, Secret};
use std::sync::Arc;

/// A part ends with the frame that brings it to this size before compression.
const PART_BYTES: usize = 8 * 1024 * 1024;
/// The largest frame of a Raft snapshot.
const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// No file of a backup is larger, before or after compression.
pub(crate) const FILE_BYTES_MAX: usize = 32 * 1024 * 1024;
const ZSTD_LEVEL: i32 = 1;

const CONTROL: u8 = 1;
const INDEX: u8 = 2;

/// Where the files of backups are read from.
#[async_trait]
pub trait Files: Send + Sync {
    /// The manifest of a backup, or one of its parts; `None` if there is no such file.
    async fn read(&self, id: &BackupId, part: Option<u64>) -> Result<Option<Bytes>, Error>;
}

/// A backup that is being written. It does not exist before [`Writer::finish`].
pub struct Writer<'a> {
    repository: &'a Repository,
    summary: Summary,
    cipher: Arc<Cipher>,
    ephemeral: [u8; 32],
    part: Vec<u8>,
    part_bytes: usize,
}

impl<'a> Writer<'a> {
    /// Begins a backup. The key ID, parts and bytes of `summary` are filled in.
    pub fn new(
        repository: &'a Repository,
        summary: Summary,
        recipient: &Recipient,
        random: &dyn Randomness,
    ) -> Result<Self, Error> {
        let (cipher, ephemeral) = recipient.new_cipher(random)?;
        Ok(Self {
            repository,
            summary: Summary { key_id: recipient.key_id(), parts: 0, bytes: 0, ..summary },
            cipher: Arc::new(cipher),
            ephemeral,
            part: Vec::new(),
            part_bytes: PART_BYTES,
        })
    }

    /// Appends a frame: first all of the control group, then those of each index group in the summary's order.
    pub async fn frame(&mut self, plane: Plane, frame: &[u8]) -> Result<(), Error> {
        let len = u32::try_from(frame.len()).ok();
        let len = len.filter(|_| frame.len() <= FRAME_BYTES_MAX);
        let len = len.ok_or_else(|| Error::failed(format!("a frame of {plane} is too large")))?;
        self.part.put_u8(plane.number().map_or(CONTROL, |_| INDEX));
        self.part.put_u32(plane.number().unwrap_or(0));
        self.part.put_u32(len);
        self.part.put_slice(frame);
        if self.part.len() >= self.part_bytes { self.write_part().await } else { Ok(()) }
    }

    /// Writes the last part and the manifest.
    ///
    /// # Durability
    /// On `Ok` the backup is flushed to its folder, or acknowledged by its S3 endpoint.
    pub async fn finish(mut self, sealing_keys: &Secret<String>) -> Result<Summary, Error> {
        if !self.part.is_empty() {
            self.write_part().await?;
        }
        let contents =
            Contents { summary: self.summary, sealing_keys: sealing_keys.expose().clone() };
        let manifest = Manifest::encode(&contents, &self.cipher, &self.ephemeral)?;
        let summary = contents.summary;
        self.repository.write(&summary.id, None, manifest).await?;
        Ok(summary)
    }

    async fn write_part(&mut self) -> Result<(), Error> {
        let plain = std::mem::take(&mut self.part);
        let cipher = Arc::clone(&self.cipher);
        let number = self.summary.parts;
        let sealing = tokio::task::spawn_blocking(move || {
            let packed = zstd::bulk::compress(&plain, ZSTD_LEVEL);
            packed.map(|packed| cipher.seal(Slot::Part(number), packed))
        });
        let sealed = sealing.await.map_err(Error::failed)?.map_err(Error::failed)?;
        self.summary.parts += 1;
        self.summary.bytes += sealed.len() as u64;
        let id = &self.summary.id;
        self.repository.write(id, Some(number), sealed).await
    }
}

/// Reads a backup from its first frame to its last.
pub struct Reader<'a> {
    files: &'a dyn Files,
    contents: Contents,
    cipher: Arc<Cipher>,
    next_part: u64,
    part: Bytes,
    /// The groups so far, in order.
    planes: Vec<Plane>,
}

impl<'a> Reader<'a> {
    /// Reads and authenticates the manifest.
    pub async fn open(files: &'a dyn Files, id: &BackupId, key: &BackupKey) -> Result<Self, Error> {
        let manifest = files.read(id, None).await?;
        let manifest =
            manifest.ok_or_else(|| Error::NotFound(format!("there is no backup {id}")))?;
        let (contents, cipher) = Manifest::decode(id, &manifest)?.open(key)?;
        Ok(Self {
            files,
            contents,
            cipher: Arc::new(cipher),
            next_part: 0,
            part: Bytes::new(),
            planes: Vec::new(),
        })
    }

    pub fn summary(&self) -> &Summary {
        &self.contents.summary
    }

    /// The keys that open the secrets in the backup's control rows.
    pub fn sealing_keys(&self) -> Secret<String> {
        Secret::new(self.contents.sealing_keys.clone())
    }

    /// The next frame and its group; `None` after the last one, if every group was there.
    pub async fn frame(&mut self) -> Result<Option<(Plane, Bytes)>, Error> {
        while self.part.is_empty() {
            if self.next_part == self.summary().parts {
                return self.check_complete().map(|()| None);
            }
            self.part = self.read_part(self.next_part).await?;
            self.next_part += 1;
        }
        let record = split_record(&mut self.part);
        let (plane, frame) = record.ok_or_else(|| self.damaged("a part has an invalid record"))?;
        if self.planes.last() != Some(&plane) {
            self.planes.push(plane);
        }
        Ok(Some((plane, frame)))
    }

    async fn read_part(&self, number: u64) -> Result<Bytes, Error> {
        let sealed = self.files.read(&self.summary().id, Some(number)).await?;
        let sealed = sealed.ok_or_else(|| self.damaged(format!("part {number} is missing")))?;
        let cipher = Arc::clone(&self.cipher);
        let opening = tokio::task::spawn_blocking(move || {
            let packed = cipher.open(Slot::Part(number), sealed.into())?;
            zstd::bulk::decompress(&packed, FILE_BYTES_MAX).ok()
        });
        let plain = opening.await.map_err(Error::failed)?.map(Bytes::from);
        plain.ok_or_else(|| self.damaged(format!("part {number} was truncated, modified or moved")))
    }

    fn check_complete(&self) -> Result<(), Error> {
        let groups = self.summary().index_groups.iter();
        let groups = groups.map(|group| Plane::Index(IndexGroupId(*group)));
        let expected = std::iter::once(Plane::Control).chain(groups);
        if expected.eq(self.planes.iter().copied()) {
            Ok(())
        } else {
            Err(self.damaged("it does not have the groups that its manifest lists"))
        }
    }

    fn damaged(&self, what: impl Into<String>) -> Error {
        damaged(&self.summary().id, what)
    }
}

fn split_record(part: &mut Bytes) -> Option<(Plane, Bytes)> {
    let plane = match (part.try_get_u8().ok()?, part.try_get_u32().ok()?) {
        (CONTROL, 0) => Plane::Control,
        (INDEX, group) => Plane::Index(IndexGroupId(group)),
        _ => return None,
    };
    let len = usize::try_from(part.try_get_u32().ok()?).ok()?;
    (len <= part.len()).then(|| (plane, part.split_to(len)))
}

/// Reads, authenticates and decompresses a whole backup.
pub async fn verify(files: &dyn Files, id: &BackupId, key: &BackupKey) -> Result<Summary, Error> {
    let mut reader = Reader::open(files, id, key).await?;
    while reader.frame().await?.is_some() {}
    Ok(reader.contents.summary)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::location::Location;
    use lakeport_env::SeededRandom;
    use lakeport_types::{ClusterId, TimestampMs};
    use std::fs;
    use std::path::Path;
    use uuid::Uuid;

    const FRAMES: [(Option<u32>, &str); 4] = [
        (None, "control header"),
        (None, "control end"),
        (Some(1), "index 1"),
        (Some(7), "index 7"),
    ];

    fn key(byte: u8) -> BackupKey {
        BackupKey::parse(&format!("{}\n", hex::encode([byte; 32]))).unwrap()
    }

    pub(crate) fn folder(path: &Path) -> Repository {
        let path = path.to_owned();
        Repository::open(&Location::Folder { path }, &[]).unwrap()
    }

    /// A backup with one frame in each part.
    pub(crate) async fn write(repository: &Repository, cluster: ClusterId, at: u64) -> BackupId {
        let random = SeededRandom::new(at);
        let summary = Summary {
            id: BackupId::new(cluster, TimestampMs(at), &random),
            cluster,
            created_ms: at,
            feature_level: 9,
            index_groups: vec![1, 7],
            objects: 3,
            key_id: String::new(),
            parts: 0,
            bytes: 0,
        };
        let recipient = Recipient::parse(key(1).recipient().encode().expose()).unwrap();
        let mut writer = Writer::new(repository, summary, &recipient, &random).unwrap();
        writer.part_bytes = 1;
        for (group, frame) in FRAMES {
            let plane = Plane::of_number(group);
            writer.frame(plane, frame.as_bytes()).await.unwrap();
        }
        let keys = Secret::new("sealing keys".to_owned());
        writer.finish(&keys).await.unwrap().id
    }

    async fn check_frames(repository: &Repository, id: &BackupId) {
        let mut reader = Reader::open(repository, id, &key(1)).await.unwrap();
        assert_eq!(reader.sealing_keys().expose(), "sealing keys");
        for (group, frame) in FRAMES {
            let expected = (Plane::of_number(group), Bytes::from(frame));
            assert_eq!(reader.frame().await, Ok(Some(expected)));
        }
        assert_eq!(reader.frame().await, Ok(None));
    }

    #[tokio::test]
    async fn format_1_stays_readable() {
        let repository = folder(&std::path::absolute("tests/data/v1").unwrap());
        let id = BackupId::parse("20260301T120000.000Z-00000000-0001").unwrap();
        check_frames(&repository, &id).await;
    }

    #[tokio::test]
    async fn every_change_of_a_backup_is_detected() {
        let home = tempfile::tempdir().unwrap();
        let repository = folder(home.path());
        let cluster = ClusterId(Uuid::from_u128(1));
        let id = write(&repository, cluster, 1_000).await;
        let other = write(&repository, cluster, 2_000).await;
        check_frames(&repository, &id).await;
        let wrong = verify(&repository, &id, &key(2)).await;
        assert!(matches!(wrong, Err(Error::WrongKey { .. })), "{wrong:?}");

        let part = format!("{id}/00000001");
        let manifest = format!("{id}.json");
        let read = |name: &str| fs::read(home.path().join(name)).unwrap();
        let text = String::from_utf8(read(&manifest)).unwrap();
        assert!(!text.contains("sealing keys") && !read(&part).ends_with(b"control end"));
        let mut flipped = read(&part);
        flipped[5] ^= 1;
        let changes = [
            (&part, None),
            (&part, Some(flipped)),
            (&part, Some(read(&part)[..20].to_vec())),
            (&part, Some(Vec::new())),
            (&part, Some(read(&format!("{id}/00000000")))),
            (&part, Some(read(&format!("{other}/00000001")))),
            (&format!("{id}/00000003"), None),
            (&manifest, Some(read(&format!("{other}.json")))),
            (&manifest, Some(text[..99].into())),
            (&manifest, Some(text.replace("\"parts\": 4", "\"parts\": 3").into())),
        ];
        for (name, bytes) in changes {
            let path = home.path().join(name);
            let before = read(name);
            bytes.map_or_else(|| fs::remove_file(&path), |b| fs::write(&path, b)).unwrap();
            let result = verify(&repository, &id, &key(1)).await;
            assert!(matches!(result, Err(Error::Damaged { .. })), "{name}: {result:?}");
            fs::write(&path, before).unwrap();
        }
        check_frames(&repository, &id).await;
    }
}
