//! Opens a text file as a stream of UTF-8: decompressed, decoded and without a byte-order mark.

use super::{Fault, TextOptions};
use crate::Progress;
use crate::notes::Notes;
use crate::problem::Problem;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use flate2::read::MultiGzDecoder;
use lakeport_table_read::{LocalFile, LocalReader};
use std::io::{self, BufRead, BufReader, Read};

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
/// Bytes that are decoded at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// Bytes by which the kind and encoding of a file are recognised.
const HEAD_BYTES: u64 = 1024;
/// Western European words have shorter runs of non-ASCII letters than this; other scripts have longer ones.
const FOREIGN_RUN: usize = 4;

/// The encoding that a file is read with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Charset {
    encoding: &'static Encoding,
    /// Windows-1252 accepts any byte. While it is only a guess, bytes that are implausible in it are errors.
    is_guess: bool,
}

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
) -> io::Result<Box<dyn BufRead + 'a>> {
    let file = file.reader(0).into_inner();
    let mut input = BufReader::with_capacity(CHUNK_BYTES, Counted { file, progress });
    let start = input.fill_buf()?;
    let input: Box<dyn Read + 'a> = if start.starts_with(GZIP) {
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

/// The encoding that the first bytes prove: by a byte-order mark, or by the zero bytes of UTF-16.
pub(crate) fn evident_encoding(head: &[u8]) -> Option<&'static Encoding> {
    if let Some((encoding, _)) = Encoding::for_bom(head) {
        return Some(encoding);
    }
    let zeros = |start: usize| {
        let bytes = head.iter().skip(start).step_by(2);
        bytes.filter(|byte| **byte == 0).count()
    };
    let even = zeros(0);
    let odd = zeros(1);
    let half = head.len() / 4;
    match (even > half, odd > half) {
        (false, true) => Some(UTF_16LE),
        (true, false) => Some(UTF_16BE),
        _ => None,
    }
}

/// Runs the first pass over a file with its encoding. A file that turns out not to be UTF-8 is tried as Windows-1252.
pub(super) fn with_charset<T>(
    file: &LocalFile,
    name: &str,
    options: &TextOptions,
    notes: &Notes,
    mut pass: impl FnMut(Charset) -> Result<T, Fault>,
) -> Result<T, Problem> {
    let head = head(file).map_err(Problem::damaged)?;
    let marked = Encoding::for_bom(&head).map(|(encoding, _)| encoding);
    let known = marked.or(options.encoding).or(evident_encoding(&head));
    let charset = |encoding, is_guess| Charset { encoding, is_guess };
    let line = match pass(charset(known.unwrap_or(UTF_8), false)) {
        Err(Fault::Encoding { line }) if known.is_none() => line,
        other => return other.map_err(Fault::into_problem),
    };
    if let Some(stored) = options.stored.encoding().filter(|stored| *stored != UTF_8) {
        let text = format!("Read as {}, like the table's first files", stored.name());
        notes.info_about(name, text);
        return pass(charset(stored, false)).map_err(Fault::into_problem);
    }
    match pass(charset(WINDOWS_1252, true)) {
        Ok(found) => {
            let text = format!(
                "line {line} is not UTF-8, so the file is read as Windows-1252. If accented letters look wrong, pass \
                 --encoding, such as --encoding windows-1250"
            );
            notes.warn_about(name, text);
            Ok(found)
        }
        Err(Fault::Encoding { .. }) => Err(Problem::new(
            format!("line {line} is not valid UTF-8, and the file does not look like Windows-1252"),
            "name the encoding with --encoding (such as windows-1252, windows-1251, shift_jis, gbk or euc-kr), or convert \
             the file to UTF-8",
        )),
        Err(other) => Err(other.into_problem()),
    }
}

/// Valid UTF-8. The text before an undecodable byte is delivered first, so that the reader knows the line of the error.
pub(super) struct Decoded<'a> {
    input: Box<dyn BufRead + 'a>,
    decoder: Decoder,
    is_guess: bool,
    text: Vec<u8>,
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
struct Undecodable;

pub(super) fn is_undecodable(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|e| e.is::<Undecodable>())
}

impl<'a> Decoded<'a> {
    pub(super) fn open(
        file: &LocalFile,
        charset: Charset,
        progress: Option<&'a dyn Progress>,
    ) -> Result<Self, Problem> {
        Ok(Self {
            input: decompressed(file, progress).map_err(Problem::damaged)?,
            decoder: charset.encoding.new_decoder_with_bom_removal(),
            is_guess: charset.is_guess,
            text: vec![0; CHUNK_BYTES],
            start: 0,
            end: 0,
            state: State::Open,
        })
    }

    fn decode_more(&mut self) -> io::Result<()> {
        let bytes = self.input.fill_buf()?;
        if self.is_guess && !is_plausibly_western(bytes) {
            self.state = State::Failed;
            return Ok(());
        }
        let is_last = bytes.is_empty();
        let (result, n_read, n_written) =
            self.decoder.decode_to_utf8_without_replacement(bytes, &mut self.text, is_last);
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

/// Whether bytes can be Western European text: no UTF-8 sequence, no byte that Windows-1252 leaves undefined, and no long run
/// of non-ASCII letters.
fn is_plausibly_western(bytes: &[u8]) -> bool {
    let is_undefined = |byte: &u8| matches!(byte, 0x81 | 0x8d | 0x8f | 0x90 | 0x9d);
    let mut runs = bytes.split(u8::is_ascii);
    runs.all(|run| {
        let is_utf8 = !run.is_empty() && std::str::from_utf8(run).is_ok();
        let is_repeated = run.windows(2).all(|pair| pair[0] == pair[1]);
        !is_utf8 && (run.len() < FOREIGN_RUN || is_repeated) && !run.iter().any(is_undefined)
    })
}

impl BufRead for Decoded<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.start == self.end && self.state == State::Open {
            self.decode_more()?;
        }
        if self.start == self.end && self.state == State::Failed {
            return Err(io::Error::new(io::ErrorKind::InvalidData, Undecodable));
        }
        Ok(&self.text[self.start..self.end])
    }

    fn consume(&mut self, n: usize) {
        self.start += n;
    }
}

impl Read for Decoded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.fill_buf()?.read(buffer)?;
        self.consume(n);
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::write::GzEncoder;
    use std::io::Write;

    fn read(bytes: &[u8], encoding: Option<&'static Encoding>) -> Result<String, Problem> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let options = TextOptions { encoding, ..TextOptions::default() };
        with_charset(
            &LocalFile::at(file.path().into()),
            "a",
            &options,
            &Notes::default(),
            |charset| {
                let mut text = String::new();
                let read = Decoded::open(&LocalFile::at(file.path().into()), charset, None)?
                    .read_to_string(&mut text);
                read.map_err(|error| Fault::reading(&error, 1))?;
                Ok(text)
            },
        )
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
            utf16(u16::to_le_bytes, ""),
            utf16(u16::to_be_bytes, ""),
            WINDOWS_1252.encode(&text).0.into_owned(),
            [gzip(first), gzip(second)].concat(),
            zstd::encode_all(text.as_bytes(), 1).unwrap(),
        ]
        .iter()
        .enumerate()
        {
            assert!(read(bytes, None).unwrap() == text, "case {at}");
        }
    }

    #[test]
    fn other_scripts_are_not_taken_for_western() {
        for (encoding, text) in [
            (encoding_rs::WINDOWS_1251, "id\nМосква\n"),
            (encoding_rs::GBK, "id\n北京\n"),
            (encoding_rs::SHIFT_JIS, "id\n東京都\n"),
            (encoding_rs::EUC_KR, "id\n서울\n"),
        ] {
            let bytes = encoding.encode(text).0;
            let problem = read(&bytes, None).unwrap_err();
            assert!(problem.remedy.contains("--encoding"), "{problem:?}");
            assert_eq!(read(&bytes, Some(encoding)).unwrap(), text);
        }
        let mixed = ["Müller\n".as_bytes(), b"M\xfcller\n"].concat();
        assert!(read(&mixed, None).is_err());
    }
}
