//! XML that `s3s` reads or writes incorrectly, or not at all.

use bytes::Bytes;
use quick_xml::Reader;
use quick_xml::escape::escape;
use quick_xml::events::Event;
use s3s::xml::{Deserialize, Deserializer, SerResult, Serializer};
use s3s::{S3Error, S3Result, s3_error};

const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The XML body of a request, kept in its extensions. In the extensions of a response: the body that
/// replaces the one that `s3s` wrote.
#[derive(Clone)]
pub struct Document(pub Bytes);

pub type Writer<'a> = Serializer<&'a mut Vec<u8>>;

impl Document {
    /// For a setting that is stored only by being present.
    pub const EMPTY: Self = Self(Bytes::new());

    /// A response document with this root element.
    pub fn write(root: &str, content: impl FnOnce(&mut Writer<'_>) -> SerResult) -> S3Result<Self> {
        let mut out = Vec::new();
        let mut writer = Serializer::new(&mut out);
        let written = writer.decl().and_then(|()| writer.element_with_ns(root, NAMESPACE, content));
        written.map_err(S3Error::internal_error)?;
        Ok(Self(out.into()))
    }

    /// The document as a type of `s3s`.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> S3Result<T> {
        T::deserialize(&mut Deserializer::new(&self.0)).map_err(malformed)
    }

    /// The name of the first element that is not among these, which `s3s` might skip.
    pub fn element_outside(&self, known: &str) -> S3Result<Option<String>> {
        let mut reader = Reader::from_reader(&self.0[..]);
        loop {
            match reader.read_event().map_err(malformed)? {
                Event::Start(element) | Event::Empty(element) => {
                    let name = element.name().into_inner();
                    if !known.split_ascii_whitespace().any(|known| known == name) {
                        return Ok(Some(name.chars().take(64).collect()));
                    }
                }
                Event::Eof => return Ok(None),
                _ => {}
            }
        }
    }

    /// Refuses a request whose document has other elements than these.
    pub fn check_elements(document: Option<&Self>, known: &str) -> S3Result<()> {
        match document.map(|document| document.element_outside(known)).transpose()?.flatten() {
            Some(name) => Err(malformed(format_args!("the element {name} is not supported here"))),
            None => Ok(()),
        }
    }

    /// Name and raw content of each child of the root element. `s3s` skips children it doesn't know.
    pub fn children(&self) -> S3Result<Vec<(String, &[u8])>> {
        let mut reader = Reader::from_reader(&self.0[..]);
        let mut children = Vec::new();
        let mut is_in_root = false;
        loop {
            match reader.read_event().map_err(malformed)? {
                Event::Start(start) if is_in_root => {
                    let span = reader.read_to_end(start.name()).map_err(malformed)?;
                    let ends = usize::try_from(span.start).ok().zip(usize::try_from(span.end).ok());
                    let content = ends.and_then(|(from, to)| self.0.get(from..to));
                    let name = start.name().into_inner().to_owned();
                    children.push((name, content.unwrap_or_default()));
                }
                Event::Start(_) => is_in_root = true,
                Event::End(_) | Event::Eof => return Ok(children),
                _ => {}
            }
        }
    }
}

fn malformed(error: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedXML, "The XML you provided was not well-formed: {error}")
}

/// Rewrites CDATA sections, which `s3s` drops, and character references, of which it rejects control
/// characters and emoji, as plain text.
pub fn simplify(document: Bytes) -> S3Result<Bytes> {
    let document =
        if document.starts_with("\u{feff}".as_bytes()) { document.slice(3..) } else { document };
    if !document.windows(2).any(|pair| pair == b"<!" || pair == b"&#") {
        return Ok(document);
    }
    let mut reader = Reader::from_reader(&document[..]);
    let mut writer = quick_xml::Writer::new(Vec::with_capacity(document.len()));
    loop {
        let text = match reader.read_event().map_err(malformed)? {
            Event::Eof => return Ok(writer.into_inner().into()),
            Event::CData(data) => data.into_inner().into_owned(),
            Event::GeneralRef(reference) if reference.is_char_ref() => {
                let resolved = reference.resolve_char_ref().map_err(malformed)?;
                resolved.into_iter().collect()
            }
            event => {
                writer.write_event(event).map_err(S3Error::internal_error)?;
                continue;
            }
        };
        writer.get_mut().extend_from_slice(escape(text).as_bytes());
    }
}

/// Writes control characters as character references, as S3 does. A parser turns a raw carriage
/// return into a line feed, which names another key.
pub fn escape_controls(document: Bytes) -> Bytes {
    let is_control = |b: u8| b < b' ' && b != b'\n' && b != b'\t';
    if !document.iter().any(|b| is_control(*b)) {
        return document;
    }
    let mut out = Vec::with_capacity(document.len() + 16);
    for b in document {
        if is_control(b) {
            out.extend_from_slice(format!("&#x{b:X};").as_bytes())
        } else {
            out.push(b)
        }
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_in_any_notation() {
        let sent = "\u{feff}<A><K>a<![CDATA[<&]]>&amp;&#x1F600;&#1;&#60;</K></A>";
        let plain = simplify(Bytes::from(sent)).unwrap();
        assert_eq!(plain, "<A><K>a&lt;&amp;&amp;😀\u{1}&lt;</K></A>");
        assert!(simplify(Bytes::from("<A>&#xD800;</A>")).is_err());
    }

    #[test]
    fn children_of_the_root() {
        let document =
            Document(Bytes::from("<?xml version=\"1.0\"?><A> <B>1</B><E/><C><C>2</C></C></A>"));
        let expected = [("B".to_owned(), &b"1"[..]), ("C".to_owned(), &b"<C>2</C>"[..])];
        assert_eq!(document.children().unwrap(), expected);
    }
}
