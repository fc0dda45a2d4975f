use crate::keys;
use crate::types::{LeaderId, LogId};
use lakeport_metadata::Plane;

/// Bytes of a record's checksum: the first half of a BLAKE3 hash. 2^-64 is the chance that two of
/// 2^32 damaged records pass, far below that of undetected memory errors.
pub(crate) const CHECKSUM_LEN: usize = 16;

/// Magic and version.
const HEADER_LEN: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// Not even a header and a checksum.
    #[error("{what} is truncated ({len} bytes)")]
    TooShort { what: &'static str, len: usize },
    #[error("not a valid {what}")]
    Magic { what: &'static str },
    #[error("checksum mismatch in {what}")]
    Checksum { what: &'static str },
    #[error("{what} has format version {found}, but this release supports up to {known}")]
    Version { what: &'static str, found: u8, known: u8 },
    /// Whole, but a field makes no sense.
    #[error("invalid {field} in {what}")]
    Malformed { what: &'static str, field: &'static str },
}

pub(crate) struct Encoder {
    buf: Vec<u8>,
}

impl Encoder {
    pub(crate) fn new(magic: [u8; 4], version: u8, capacity: usize) -> Self {
        let mut buf = Vec::with_capacity(HEADER_LEN + capacity + CHECKSUM_LEN);
        buf.extend_from_slice(&magic);
        buf.push(version);
        Self { buf }
    }

    pub(crate) fn u8(&mut self, v: u8) -> &mut Self {
        self.buf.push(v);
        self
    }

    pub(crate) fn u16(&mut self, v: u16) -> &mut Self {
        self.bytes(&v.to_be_bytes())
    }

    pub(crate) fn u32(&mut self, v: u32) -> &mut Self {
        self.bytes(&v.to_be_bytes())
    }

    pub(crate) fn u64(&mut self, v: u64) -> &mut Self {
        self.bytes(&v.to_be_bytes())
    }

    pub(crate) fn bytes(&mut self, v: &[u8]) -> &mut Self {
        self.buf.extend_from_slice(v);
        self
    }

    pub(crate) fn plane(&mut self, plane: Plane) -> &mut Self {
        let (byte, number) = keys::plane_parts(plane);
        self.u8(byte).u32(number)
    }

    pub(crate) fn leader(&mut self, leader: LeaderId) -> &mut Self {
        self.u64(leader.term).u64(leader.node_id)
    }

    pub(crate) fn log_id(&mut self, id: &LogId) -> &mut Self {
        self.leader(id.leader_id).u64(id.index)
    }

    /// A byte that tells whether a log id follows, and the log id.
    pub(crate) fn optional_log_id(&mut self, id: Option<&LogId>) -> &mut Self {
        match id {
            Some(id) => self.u8(1).log_id(id),
            None => self.u8(0),
        }
    }

    pub(crate) fn seal(mut self) -> Vec<u8> {
        let sum = checksum(&self.buf);
        self.buf.extend_from_slice(&sum);
        self.buf
    }
}

pub(crate) struct Decoder<'a> {
    what: &'static str,
    version: u8,
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    /// Checks checksum, magic and version; `what` names the record in errors.
    pub(crate) fn open(
        what: &'static str,
        magic: [u8; 4],
        known: u8,
        record: &'a [u8],
    ) -> Result<Self, FormatError> {
        let len = record.len();
        if len < HEADER_LEN + CHECKSUM_LEN {
            return Err(FormatError::TooShort { what, len });
        }
        if record[..4] != magic {
            return Err(FormatError::Magic { what });
        }
        let (body, sum) = record.split_at(len - CHECKSUM_LEN);
        if checksum(body) != sum {
            return Err(FormatError::Checksum { what });
        }
        let found = body[4];
        if found == 0 || found > known {
            return Err(FormatError::Version { what, found, known });
        }
        Ok(Self { what, version: found, rest: &body[HEADER_LEN..] })
    }

    pub(crate) fn version(&self) -> u8 {
        self.version
    }

    pub(crate) fn malformed(&self, field: &'static str) -> FormatError {
        FormatError::Malformed { what: self.what, field }
    }

    pub(crate) fn bytes(&mut self, n: usize, field: &'static str) -> Result<&'a [u8], FormatError> {
        if self.rest.len() < n {
            return Err(self.malformed(field));
        }
        let (head, rest) = self.rest.split_at(n);
        self.rest = rest;
        Ok(head)
    }

    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], FormatError> {
        let bytes = self.bytes(N, field)?;
        Ok(bytes.try_into().expect("as many bytes as asked for"))
    }

    pub(crate) fn u8(&mut self, field: &'static str) -> Result<u8, FormatError> {
        Ok(self.array::<1>(field)?[0])
    }

    pub(crate) fn u16(&mut self, field: &'static str) -> Result<u16, FormatError> {
        self.array(field).map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self, field: &'static str) -> Result<u32, FormatError> {
        self.array(field).map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self, field: &'static str) -> Result<u64, FormatError> {
        self.array(field).map(u64::from_be_bytes)
    }

    /// A byte that is 0 or 1.
    pub(crate) fn flag(&mut self, field: &'static str) -> Result<bool, FormatError> {
        match self.u8(field)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.malformed(field)),
        }
    }

    pub(crate) fn plane(&mut self) -> Result<Plane, FormatError> {
        let byte = self.u8("plane")?;
        let number = self.u32("group")?;
        keys::plane_from_parts(byte, number).ok_or_else(|| self.malformed("plane"))
    }

    /// The group must be this one: a row of another group in its place is damage.
    pub(crate) fn expect_plane(&mut self, expected: Plane) -> Result<(), FormatError> {
        if self.plane()? == expected { Ok(()) } else { Err(self.malformed("group")) }
    }

    pub(crate) fn leader(&mut self) -> Result<LeaderId, FormatError> {
        Ok(LeaderId { term: self.u64("term")?, node_id: self.u64("leader")? })
    }

    pub(crate) fn log_id(&mut self) -> Result<LogId, FormatError> {
        let leader = self.leader()?;
        Ok(LogId::new(leader, self.u64("index")?))
    }

    pub(crate) fn optional_log_id(
        &mut self,
        field: &'static str,
    ) -> Result<Option<LogId>, FormatError> {
        if self.flag(field)? { self.log_id().map(Some) } else { Ok(None) }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Nothing may be left.
    pub(crate) fn finish(self) -> Result<(), FormatError> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.malformed("length")) }
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut out = [0; CHECKSUM_LEN];
    out.copy_from_slice(&blake3::hash(bytes).as_bytes()[..CHECKSUM_LEN]);
    out
}
