use crate::device::Device;
use crate::error::Error;
use crate::file_handle::FileHandle;
use crate::health::Health;
use crate::settings::Identity;
use crate::superblock::{NotASuperblock, SUPERBLOCK_BYTES, SUPERBLOCK_NAMES, Superblock, winner};
use lakeport_env::{ALIGN, AlignedBuf, DriveIo};
use std::sync::Arc;

type Files = [Arc<FileHandle>; 2];

impl Identity {
    /// Reads it from the superblock, without starting the drive. Writes nothing.
    pub async fn read(io: Arc<dyn DriveIo>) -> Result<Self, Error> {
        let health = Arc::new(Health::starting("unknown".into()));
        let device = Device::new(io, health, "unknown");
        Ok(SuperblockFile::open(&device).await?.current().identity)
    }
}

pub(crate) struct SuperblockFile {
    files: Files,
    current: Superblock,
}

impl SuperblockFile {
    /// Writes the first superblock of a drive. Refused when there is a valid one, when there are
    /// segments, and when it can't be read whether there is one.
    ///
    /// # Durability
    /// When `Ok`, both copies are durable. After an error or a crash the drive is formatted or
    /// not, never half.
    pub(crate) async fn format(device: &Device, first: Superblock) -> Result<(), Error> {
        match load(device).await {
            Err(Error::Unformatted) => {}
            Err(error) => return Err(error),
            Ok(found) => {
                return Err(Error::AlreadyFormatted {
                    cluster: found.identity.cluster,
                    drive: found.identity.drive,
                });
            }
        }
        let files = make_files(device).await?;
        write_both(device, &files, &first).await
    }

    /// Opens the superblock of a drive, and makes a missing copy.
    pub(crate) async fn open(device: &Device) -> Result<Self, Error> {
        let current = load(device).await?;
        let files = make_files(device).await?;
        Ok(Self { files, current })
    }

    /// Whether the device still gives one of the copies.
    pub(crate) async fn probe(&self, device: &Device) -> Result<(), Error> {
        let [first, second] = &self.files;
        match device.read(first.id, 0, AlignedBuf::zeroed(ALIGN)).await {
            Ok(_) => Ok(()),
            Err(_) => {
                let read = device.read(second.id, 0, AlignedBuf::zeroed(ALIGN)).await;
                read.map(|_| ())
            }
        }
    }

    pub(crate) fn current(&self) -> &Superblock {
        &self.current
    }

    /// Changes the superblock.
    ///
    /// # Durability
    /// When `Ok`, both copies are durable. After an error the drive has failed, and the change may
    /// or may not be found.
    pub(crate) async fn update(
        &mut self,
        device: &Device,
        change: impl FnOnce(&mut Superblock),
    ) -> Result<(), Error> {
        let mut next = self.current.clone();
        change(&mut next);
        next.generation += 1;
        if let Err(error) = write_both(device, &self.files, &next).await {
            device.health().fail(format!("superblock: {error}"));
            return Err(Error::OutcomeUnknown { reason: error.to_string() });
        }
        self.current = next;
        Ok(())
    }
}

/// Reads both copies and takes the one that counts.
async fn load(device: &Device) -> Result<Superblock, Error> {
    let mut copies = Vec::new();
    let mut unreadable = None;
    for name in SUPERBLOCK_NAMES {
        match read_copy(device, name).await {
            Ok(Some(bytes)) => copies.push(Superblock::decode(&bytes)),
            Ok(None) => copies.push(Err(NotASuperblock::Damaged)),
            Err(error) => unreadable = Some(error),
        }
    }
    match (winner(&copies), unreadable) {
        (Ok(found), _) => Ok(found),
        // A copy that can't be read may be a valid one: this is no empty drive.
        (Err(_), Some(error)) => Err(error),
        (Err(NotASuperblock::UnknownVersion(found)), None) => Err(Error::UnknownVersion { found }),
        (Err(NotASuperblock::Damaged), None) => match device.segment_numbers().await?.len() {
            0 => Err(Error::Unformatted),
            n_segments => Err(Error::SuperblockLost { n_segments }),
        },
    }
}

/// `None` if the file is missing or has the wrong length.
async fn read_copy(device: &Device, name: &str) -> Result<Option<AlignedBuf>, Error> {
    match device.open(name).await? {
        Some((file, len)) if len == SUPERBLOCK_BYTES as u64 => {
            let buf = AlignedBuf::zeroed(SUPERBLOCK_BYTES);
            device.read(file.id, 0, buf).await.map(Some)
        }
        _ => Ok(None),
    }
}

/// Opens both files, after making those that are missing or were cut off while being made.
async fn make_files(device: &Device) -> Result<Files, Error> {
    let [first, second] = SUPERBLOCK_NAMES;
    Ok([make_file(device, first).await?, make_file(device, second).await?])
}

async fn make_file(device: &Device, name: &str) -> Result<Arc<FileHandle>, Error> {
    match device.open(name).await? {
        Some((file, len)) if len == SUPERBLOCK_BYTES as u64 => return Ok(file),
        Some(_) => device.remove(name).await?,
        None => {}
    }
    device.create(name, SUPERBLOCK_BYTES as u64).await
}

async fn write_both(device: &Device, files: &Files, superblock: &Superblock) -> Result<(), Error> {
    for file in files {
        device.write(file.id, 0, superblock.encode()).await?;
        device.sync(file.id).await?;
    }
    Ok(())
}
