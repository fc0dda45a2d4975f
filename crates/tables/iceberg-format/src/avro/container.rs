use super::schema::Schema;
use crate::file_error::FileError;
use crc_fast::CrcAlgorithm;
use std::collections::HashMap;
use std::io::Read;

/// Largest data block, compressed or not. Writers end a block after some tens of kilobytes, and one entry of a very
/// wide table takes a megabyte.
const BLOCK_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most bytes of all keys and values in the file metadata. The largest value is the table schema, as JSON.
const METADATA_BYTES_MAX: usize = 40 * 1024 * 1024;
/// Most keys in the file metadata. Writers set a handful.
const METADATA_MAX: usize = 1_000;

/// An Avro object container file: a header, then data blocks, of which one is held at a time.
pub(crate) struct Container<R> {
    input: R,
    codec: Codec,
    /// The sync marker that follows each block.
    pub(crate) sync: [u8; 16],
    pub(crate) schema: Schema,
    pub(crate) metadata: HashMap<String, Vec<u8>>,
}

/// A decompressed data block.
pub(crate) struct Block {
    pub(crate) n_values: usize,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Codec {
    Null,
    Deflate,
    Snappy,
    Zstandard,
}

impl<R: Read> Container<R> {
    pub(crate) fn open(mut input: R) -> Result<Self, FileError> {
        let mut magic = [0; 4];
        input.read_exact(&mut magic)?;
        if &magic != b"Obj\x01" {
            return Err(FileError::invalid("it is not an Avro file"));
        }
        let metadata = read_metadata(&mut input)?;
        let mut sync = [0; 16];
        input.read_exact(&mut sync)?;
        let schema = metadata.get("avro.schema").map(Vec::as_slice);
        let schema = Schema::parse(schema.unwrap_or_default())
            .map_err(|e| FileError::invalid(format!("its Avro schema: {e}")))?;
        let codec = match metadata.get("avro.codec").map(Vec::as_slice) {
            None | Some(b"null") => Codec::Null,
            Some(b"deflate") => Codec::Deflate,
            Some(b"snappy") => Codec::Snappy,
            Some(b"zstandard") => Codec::Zstandard,
            Some(other) => {
                let what = format!("the Avro codec {}", String::from_utf8_lossy(other));
                return Err(FileError::Unsupported { what });
            }
        };
        Ok(Self { input, codec, sync, schema, metadata })
    }

    /// The next block; `None` at the end of the file.
    pub(crate) fn next_block(&mut self) -> Result<Option<Block>, FileError> {
        let Some(n_values) = varint_or_end(&mut self.input)? else {
            return Ok(None);
        };
        let n_values = usize::try_from(n_values)
            .map_err(|_| FileError::invalid("an Avro block has a negative record count"))?;
        let compressed = read_sized(&mut self.input, BLOCK_BYTES_MAX)?;
        let mut sync = [0; 16];
        self.input.read_exact(&mut sync)?;
        if sync != self.sync {
            return Err(FileError::invalid("an Avro block has a wrong sync marker"));
        }
        let bytes = self.codec.decompress(compressed)?;
        Ok(Some(Block { n_values, bytes }))
    }
}

/// Reads the field ids of the top-level columns from the header of an Avro data file.
pub fn avro_column_ids(input: impl Read) -> Result<Vec<i32>, FileError> {
    let schema = Container::open(input)?.schema;
    let fields = schema.fields(schema.root()).unwrap_or_default();
    Ok(fields.iter().filter_map(|field| field.id).collect())
}

impl Codec {
    fn decompress(self, compressed: Vec<u8>) -> Result<Vec<u8>, FileError> {
        let broken = |_| FileError::invalid("an Avro block can't be decompressed");
        match self {
            Self::Null => Ok(compressed),
            Self::Deflate => read_bounded(flate2::read::DeflateDecoder::new(&compressed[..])),
            Self::Zstandard => {
                read_bounded(zstd::stream::read::Decoder::new(&compressed[..]).map_err(broken)?)
            }
            Self::Snappy => {
                // The CRC-32 of the uncompressed data follows the compressed data.
                let Some((compressed, expected)) = compressed.split_last_chunk() else {
                    return Err(FileError::invalid("an Avro block has no checksum"));
                };
                let len = snap::raw::decompress_len(compressed).unwrap_or(usize::MAX);
                if len > BLOCK_BYTES_MAX {
                    return Err(too_long());
                }
                let data = snap::raw::Decoder::new().decompress_vec(compressed);
                let data =
                    data.map_err(|_| FileError::invalid("an Avro block can't be decompressed"))?;
                let found = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, &data);
                if found != u64::from(u32::from_be_bytes(*expected)) {
                    return Err(FileError::invalid("an Avro block does not match its checksum"));
                }
                Ok(data)
            }
        }
    }
}

fn too_long() -> FileError {
    FileError::invalid("an Avro block or header exceeds the size limit")
}

/// Decompresses at most [`BLOCK_BYTES_MAX`], whatever the compression ratio.
fn read_bounded(input: impl Read) -> Result<Vec<u8>, FileError> {
    let mut data = Vec::new();
    let limit = BLOCK_BYTES_MAX as u64;
    let read = input.take(limit + 1).read_to_end(&mut data);
    match read {
        Ok(_) if data.len() <= BLOCK_BYTES_MAX => Ok(data),
        Ok(_) => Err(too_long()),
        Err(_) => Err(FileError::invalid("an Avro block can't be decompressed")),
    }
}

fn read_metadata(input: &mut impl Read) -> Result<HashMap<String, Vec<u8>>, FileError> {
    let mut metadata = HashMap::new();
    let mut bytes_left = METADATA_BYTES_MAX;
    loop {
        let mut count = varint(input)?;
        if count == 0 {
            return Ok(metadata);
        }
        if count < 0 {
            count = count.checked_neg().ok_or_else(too_long)?;
            varint(input)?;
        }
        for _ in 0..count {
            if metadata.len() == METADATA_MAX {
                return Err(too_long());
            }
            let name = read_sized(input, bytes_left)?;
            let name = String::from_utf8(name)
                .map_err(|_| FileError::invalid("a key in its Avro header is not valid UTF-8"))?;
            bytes_left -= name.len();
            let value = read_sized(input, bytes_left)?;
            bytes_left -= value.len();
            metadata.insert(name, value);
        }
    }
}

/// Length-prefixed bytes. Memory grows with the bytes that arrive, not with the declared length.
fn read_sized(input: &mut impl Read, max: usize) -> Result<Vec<u8>, FileError> {
    let len = usize::try_from(varint(input)?).map_err(|_| too_long())?;
    if len > max {
        return Err(too_long());
    }
    let mut bytes = Vec::new();
    input.take(len as u64).read_to_end(&mut bytes)?;
    if bytes.len() == len {
        Ok(bytes)
    } else {
        Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into())
    }
}

fn varint(input: &mut impl Read) -> Result<i64, FileError> {
    let end = || std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
    Ok(varint_or_end(input)?.ok_or_else(end)?)
}

/// A zigzag varint; `None` at the end of the file.
fn varint_or_end(input: &mut impl Read) -> Result<Option<i64>, FileError> {
    let mut number = 0_u64;
    for at in 0..10 {
        let mut byte = [0];
        if at == 0 && input.read(&mut byte)? == 0 {
            return Ok(None);
        } else if at > 0 {
            input.read_exact(&mut byte)?;
        }
        number |= u64::from(byte[0] & 0x7f) << (7 * at);
        if byte[0] & 0x80 == 0 {
            let number = (number >> 1).cast_signed() ^ -(number & 1).cast_signed();
            return Ok(Some(number));
        }
    }
    Err(FileError::invalid("an Avro integer is too long"))
}
