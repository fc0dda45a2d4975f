use super::FIRST_EXTENT;
use super::pages::SegmentHeader;
use crate::device::Device;
use crate::error::Error;
use crate::extent::{
    ExtentRecord, Kind, Location, decode_header, decode_tombstones, has_magic, payload_hash,
    payload_of,
};
use crate::keyring::Keyring;
use lakeport_checksum::verify_blocks;
use lakeport_env::{ALIGN, AlignedBuf, FileId, round_up};
use lakeport_types::ShardId;

/// Read at once: the largest extent fits beside a good deal of what follows it.
const WINDOW_BYTES: usize = 2 << 20;

/// A segment with more bad pages than this (4 MiB) is on a drive that is dying, not damaged in
/// places; going on page by page would only take hours.
const MAX_UNREADABLE_PAGES: u64 = 1024;

/// Finds the extents of a segment that has no directory.
///
/// Space is reserved in order but written in any order, and a crash leaves holes, so no invalid
/// page ends the scan: it goes on page by page to the segment's end, and the MAC decides. Behind a
/// valid header it goes on at the extent's end, so bytes of users are never looked at as headers.
/// Space that was never written costs next to nothing: the file system knows that it is zero.
pub(crate) struct Scanner<'a> {
    pub(crate) device: &'a Device,
    pub(crate) keyring: &'a Keyring,
    pub(crate) header: SegmentHeader,
    pub(crate) file: FileId,
}

/// A valid header, and what stands behind it.
pub(crate) struct Found {
    pub(crate) record: ExtentRecord,
    /// Whether the payload is the one that was written: a torn write may leave the header alone.
    pub(crate) whole: bool,
    /// The shards of tombstones that are whole.
    pub(crate) tombstones: Vec<ShardId>,
}

#[derive(Default)]
pub(crate) struct ScanReport {
    pub(crate) found: Vec<Found>,
    /// Where the last extent found ends.
    pub(crate) end: u64,
    /// Pages that the device did not give: what they held is not known.
    pub(crate) n_unreadable: u64,
    /// Whether every readable page was zero.
    pub(crate) all_zero: bool,
}

impl Scanner<'_> {
    /// Scans from `from`, where an extent begins, to the segment's end.
    pub(crate) async fn scan(&self, from: u64) -> Result<ScanReport, Error> {
        let mut window = Window::default();
        let mut report = ScanReport { end: from, all_zero: true, ..ScanReport::default() };
        let mut offset = from;
        while offset < self.header.len {
            let Some(page) = self.bytes(&mut window, offset, ALIGN).await? else {
                report.n_unreadable += 1;
                if report.n_unreadable > MAX_UNREADABLE_PAGES {
                    return Err(Error::Io {
                        operation: "scan",
                        reason: "most of a segment can't be read".into(),
                    });
                }
                offset += ALIGN as u64;
                continue;
            };
            report.all_zero = report.all_zero && page.iter().all(|b| *b == 0);
            let location = Location {
                segment: self.header.number,
                incarnation: self.header.incarnation,
                offset,
            };
            let key = &self.keyring.mac_key;
            let drive = self.keyring.drive;
            let header = decode_header(page, key, drive, location)
                .filter(|(record, _)| record.end() <= self.header.len)
                .map(|(record, inline)| (record, inline.to_vec()));
            let Some((record, inline)) = header else {
                offset += ALIGN as u64;
                continue;
            };
            offset = record.end();
            report.end = offset;
            report.found.push(self.classify(&mut window, record, &inline).await?);
        }
        Ok(report)
    }

    async fn classify(
        &self,
        window: &mut Window,
        record: ExtentRecord,
        inline: &[u8],
    ) -> Result<Found, Error> {
        let len = record.len as usize;
        // The header page is read again only if it holds a part of the payload.
        let (at, stored_len) = if record.packed {
            (record.location.offset, record.footprint_len())
        } else {
            (record.payload_offset(), round_up(len))
        };
        let mut found = Found { record, whole: false, tombstones: Vec::new() };
        let Some(stored) = self.bytes(window, at, stored_len).await? else {
            return Ok(found);
        };
        let payload = if found.record.packed {
            payload_of(&found.record, stored)
        } else {
            stored[..len].into()
        };
        let payload = &payload[..];
        found.whole = payload_is_whole(&found.record, payload);
        if found.record.kind == Kind::Tombstones && found.whole {
            let bytes = if len > 0 { payload } else { inline };
            match decode_tombstones(bytes, found.record.at) {
                Some(shards) => found.tombstones = shards,
                None => found.whole = false,
            }
        }
        Ok(found)
    }

    /// The highest incarnation that a valid header in the segment speaks of: for a segment whose
    /// first page and footer are both damaged.
    pub(crate) async fn latest_incarnation(&self) -> Result<Option<u64>, Error> {
        let mut window = Window::default();
        let mut latest = None;
        let mut offset = FIRST_EXTENT;
        while offset < self.header.len {
            let page = self.bytes(&mut window, offset, ALIGN).await?;
            if let Some(page) = page.filter(|page| has_magic(page)) {
                let stated = ExtentRecord::stated_incarnation(page);
                let location =
                    Location { segment: self.header.number, incarnation: stated, offset };
                let key = &self.keyring.mac_key;
                let drive = self.keyring.drive;
                if decode_header(page, key, drive, location).is_some() {
                    latest = latest.max(Some(stated));
                }
            }
            offset += ALIGN as u64;
        }
        Ok(latest)
    }

    /// Bytes of the segment; `None` when the device does not give them.
    async fn bytes<'w>(
        &self,
        window: &'w mut Window,
        offset: u64,
        len: usize,
    ) -> Result<Option<&'w [u8]>, Error> {
        if len == 0 {
            return Ok(Some(&[]));
        }
        if window.get(offset, len).is_none() {
            let rest = usize::try_from(self.header.len - offset).unwrap_or(usize::MAX);
            let most = WINDOW_BYTES.min(rest).max(len);
            // A bad sector somewhere in the window must not hide the rest of it.
            for size in [most, len] {
                let buf = AlignedBuf::zeroed(size);
                if let Ok(buf) = self.device.read(self.file, offset, buf).await {
                    *window = Window { offset, buf: Some(buf) };
                    break;
                }
            }
        }
        Ok(window.get(offset, len))
    }
}

/// Whether a payload is the one its record speaks of.
pub(crate) fn payload_is_whole(record: &ExtentRecord, payload: &[u8]) -> bool {
    match record.kind {
        Kind::Data => {
            verify_blocks(record.shard, record.first_block(), payload, &record.hashes).is_ok()
        }
        Kind::Trailer | Kind::Tombstones => match record.hashes.as_slice() {
            [] => payload.is_empty(),
            [hash] => payload_hash(payload) == *hash,
            _ => false,
        },
    }
}

#[derive(Default)]
struct Window {
    offset: u64,
    buf: Option<AlignedBuf>,
}

impl Window {
    fn get(&self, offset: u64, len: usize) -> Option<&[u8]> {
        let from = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        self.buf.as_ref()?.get(from..from.checked_add(len)?)
    }
}
