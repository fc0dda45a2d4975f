//! Opens a text file as a stream of UTF-8: decompressed, decoded and without a byte-order mark.

use super::TextOptions;
use crate::Progress;
use crate::notes::Notes;
use crate::problem::Problem;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use flate2::read::MultiGzDecoder;
use lakeport_table_read::{LocalFile, LocalReader};
use std::io::{self, BufRead, BufReader, Read};

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
/// Bytes that are decoded at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// Bytes by which the kind of a file is recognised.
const HEAD_BYTES: u64 = 1024;

/// A file whose bytes count as progress.
struct Counted<'a> {
    file: LocalReader,
    progress: Option<&'a dyn Progress>,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.file.read(buffer)?;
        if let Some(progress) = self.progress {
            progress.add(n as u64);
        }
        Ok(n)
    }
}

fn decompressed<'a>(
    file: &LocalFile,
    progress: Option<&'a dyn Progress>,
) -> io::Result<Box<dyn BufRead + Send + 'a>> {
    let file = file.reader(0).into_inner();
    let mut input = BufReader::with_capacity(CHUNK_BYTES, Counted { file, progress });
    let start = input.fill_buf()?;
    let input: Box<dyn Read + Send + 'a> = if start.starts_with(GZIP) {
        Box::new(MultiGzDecoder::new(input))
    } else if start.starts_with(ZSTD) {
        Box::new(zstd::Decoder::with_buffer(input)?)
    } else {
        return Ok(Box::new(input));
    };
    Ok(Box::new(BufReader::with_capacity(CHUNK_BYTES, input)))
}

/// The first bytes of a file, decompressed.
pub(crate) fn head(file: &LocalFile) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut input = decompressed(file, None)?.take(HEAD_BYTES);
    input.read_to_end(&mut head)?;
    Ok(head)
}

/// The encoding that a byte-order mark declares, or the one that was given, or else UTF-8.
///
/// The `--encoding` of the table's first import counts as given, except for a file that is written in UTF-8.
pub(super) fn encoding_of(
    file: &LocalFile,
    name: &str,
    options: &TextOptions,
    notes: &Notes,
) -> Result<&'static Encoding, Problem> {
    let head = head(file).map_err(Problem::damaged)?;
    let marked = Encoding::for_bom(&head).map(|(encoding, _)| encoding);
    if let Some(encoding) = marked.or(options.encoding) {
        return Ok(encoding);
    }
    // UTF-16 can pass for UTF-8, but then a NUL is in the first line or follows its end.
    let first_line = head.iter().take_while(|byte| !matches!(byte, b'\r' | b'\n')).count();
    let has_nul = head.iter().take(first_line + 2).any(|byte| *byte == 0);
    match options.stored.encoding() {
        Some(stored) if is_utf16(stored) == has_nul && (has_nul || !is_utf8(file)?) => {
            let text = format!("Read as {}, like the table's first files", stored.name());
            notes.info_about(name, text);
            Ok(stored)
        }
        _ if has_nul => Err(Problem::new(
            "line 1 has NUL bytes, so it is not UTF-8 text",
            "pass --encoding with the file's encoding, such as utf-16le or utf-16be, or save the file as UTF-8",
        )),
        _ => Ok(UTF_8),
    }
}

fn is_utf16(encoding: &'static Encoding) -> bool {
    [encoding_rs::UTF_16LE, encoding_rs::UTF_16BE].contains(&encoding)
}

/// Whether the first line that is not plain ASCII is valid UTF-8. An invalid byte further down is then damage, and no
/// reason to read the file in another encoding. Escape sequences of ISO-2022-JP are not plain ASCII.
fn is_utf8(file: &LocalFile) -> Result<bool, Problem> {
    let mut text = Decoded::open(file, UTF_8, None)?;
    let mut has_letter = false;
    loop {
        let chunk = match text.peek() {
            Ok("") => return Ok(true),
            Ok(chunk) => chunk,
            Err(error) if undecodable(&error).is_some() => return Ok(false),
            Err(error) => return Err(Problem::damaged(error)),
        };
        for byte in chunk.bytes() {
            match byte {
                b'\r' | b'\n' if has_letter => return Ok(true),
                0x1b if !has_letter => return Ok(false),
                _ => has_letter |= !byte.is_ascii(),
            }
        }
        let n_used = chunk.len();
        text.consume(n_used);
    }
}

/// Text that arrives in chunks. Unlike the bytes of a [`BufRead`], they are known to be UTF-8.
pub(super) trait Text {
    /// Returns the next chunk, which is empty at the end.
    fn peek(&mut self) -> io::Result<&str>;

    /// Marks so many bytes of that chunk as read.
    fn consume(&mut self, n: usize);
}

impl Text for &str {
    fn peek(&mut self) -> io::Result<&str> {
        Ok(*self)
    }

    fn consume(&mut self, n: usize) {
        *self = &self[n..];
    }
}

/// A text with a chunk boundary after every character.
#[cfg(test)]
pub(super) struct Characters<'a>(pub(super) &'a str);

#[cfg(test)]
impl Text for Characters<'_> {
    fn peek(&mut self) -> io::Result<&str> {
        Ok(&self.0[..self.0.ceil_char_boundary(1)])
    }

    fn consume(&mut self, n: usize) {
        self.0 = &self.0[n..];
    }
}

/// The text of a file. The text before an undecodable byte is delivered first, so that the reader knows the line of the error.
pub(super) struct Decoded<'a> {
    input: Box<dyn BufRead + Send + 'a>,
    decoder: Decoder,
    text: String,
    start: usize,
    end: usize,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Finished,
    Failed,
}

#[derive(Debug, thiserror::Error)]
#[error("invalid character")]
struct Undecodable(&'static Encoding);

/// The encoding in which a byte was invalid, if that is the error.
pub(super) fn undecodable(error: &io::Error) -> Option<&'static Encoding> {
    Some(error.get_ref()?.downcast_ref::<Undecodable>()?.0)
}

impl<'a> Decoded<'a> {
    pub(super) fn open(
        file: &LocalFile,
        encoding: &'static Encoding,
        progress: Option<&'a dyn Progress>,
    ) -> Result<Self, Problem> {
        Ok(Self {
            input: decompressed(file, progress).map_err(Problem::damaged)?,
            decoder: encoding.new_decoder_with_bom_removal(),
            text: "\0".repeat(CHUNK_BYTES),
            start: 0,
            end: 0,
            state: State::Open,
        })
    }

    #[inline(never)]
    fn decode_more(&mut self) -> io::Result<()> {
        let bytes = self.input.fill_buf()?;
        let is_last = bytes.is_empty();
        let (result, n_read, n_written) =
            self.decoder.decode_to_str_without_replacement(bytes, &mut self.text, is_last);
        self.input.consume(n_read);
        (self.start, self.end) = (0, n_written);
        self.state = match result {
            DecoderResult::Malformed(..) => State::Failed,
            DecoderResult::InputEmpty if is_last => State::Finished,
            _ => State::Open,
        };
        Ok(())
    }
}

impl Text for Decoded<'_> {
    #[inline]
    fn peek(&mut self) -> io::Result<&str> {
        while self.start == self.end && self.state == State::Open {
            self.decode_more()?;
        }
        if self.start == self.end && self.state == State::Failed {
            let cause = Undecodable(self.decoder.encoding());
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
        }
        Ok(&self.text[self.start..self.end])
    }

    fn consume(&mut self, n: usize) {
        self.start += n;
    }
}

#[cfg(test)]
mod tests {
    use super::super::Fault;
    use super::*;
    use flate2::write::GzEncoder;
    use std::io::Write;

    fn read(bytes: &[u8], options: &TextOptions) -> Result<String, Problem> {
        let temporary = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&temporary, bytes).unwrap();
        let file = LocalFile::at(temporary.path().into());
        let encoding = encoding_of(&file, "a", options, &Notes::default())?;
        let mut text = String::new();
        let mut input = Decoded::open(&file, encoding, None)?;
        loop {
            let chunk = input.peek().map_err(|error| Fault::reading(&error, 1).into_problem())?;
            if chunk.is_empty() {
                return Ok(text);
            }
            text.push_str(chunk);
            let n_used = chunk.len();
            input.consume(n_used);
        }
    }

    fn given(encoding: &'static Encoding) -> TextOptions {
        TextOptions { encoding: Some(encoding), ..TextOptions::default() }
    }

    #[test]
    fn encodings_and_compression() {
        let text = "id,name\n1,Müller €\n".repeat(9_000);
        let utf16 = |to: fn(u16) -> [u8; 2], mark: &str| -> Vec<u8> {
            let text = format!("{mark}{text}");
            text.encode_utf16().flat_map(to).collect()
        };
        let gzip = |part: &[u8]| {
            let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(part).unwrap();
            encoder.finish().unwrap()
        };
        let (first, second) = text.as_bytes().split_at(12);
        for (at, bytes) in [
            format!("\u{feff}{text}").into_bytes(),
            utf16(u16::to_le_bytes, "\u{feff}"),
            utf16(u16::to_be_bytes, "\u{feff}"),
            [gzip(first), gzip(second)].concat(),
            zstd::encode_all(text.as_bytes(), 1).unwrap(),
        ]
        .iter()
        .enumerate()
        {
            assert!(read(bytes, &TextOptions::default()).unwrap() == text, "case {at}");
        }
    }

    #[test]
    fn other_encodings_must_be_given() {
        let check = |bytes: &[u8], encoding, text: &str| {
            let problem = read(bytes, &TextOptions::default()).unwrap_err();
            assert!(problem.remedy.contains("--encoding"), "{problem:?}");
            assert_eq!(read(bytes, &given(encoding)).unwrap(), text);
        };
        for (encoding, text) in [
            (encoding_rs::WINDOWS_1252, "id\nMüller\n"),
            (encoding_rs::WINDOWS_1250, "id\nWrocław\n"),
            (encoding_rs::SHIFT_JIS, "id\n東京都\n"),
        ] {
            check(&encoding.encode(text).0, encoding, text);
        }
        check(b"a\0\n\0", encoding_rs::UTF_16LE, "a\n");
        check(b"\0a\0\n", encoding_rs::UTF_16BE, "a\n");
        let invalid = read(b"id\n\x81\n", &given(encoding_rs::SHIFT_JIS)).unwrap_err();
        assert!(invalid.message.contains("Shift_JIS"), "{invalid:?}");
    }

    #[test]
    fn a_remembered_encoding_does_not_garble_utf8() {
        let mut options = TextOptions::default();
        options.reuse(Some(r#"{"encoding":"windows-1250"}"#), &[]);
        let text = "id\nŁódź\n";
        assert_eq!(read(&encoding_rs::WINDOWS_1250.encode(text).0, &options).unwrap(), text);
        assert_eq!(read(text.as_bytes(), &options).unwrap(), text);
        assert!(read(&[text.as_bytes(), b"\xc5"].concat(), &options).is_err());
    }
}
