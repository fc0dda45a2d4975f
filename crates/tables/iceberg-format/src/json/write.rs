use super::{Json, Object};
use crate::error::Error;
use crate::limits::METADATA_BYTES_MAX;
use std::fmt;

impl fmt::Display for Json {
    /// Compact JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        self.write(&mut out);
        f.write_str(&out)
    }
}

impl Json {
    pub(crate) fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(true) => out.push_str("true"),
            Self::Bool(false) => out.push_str("false"),
            Self::Number(text) => out.push_str(text),
            Self::String(text) => quote(text, out),
            Self::Array(items) => {
                write_list(out, items, |item, out| item.write(out));
            }
            Self::Object(object) => object.write(out),
        }
    }
}

impl Object {
    pub(crate) fn write(&self, out: &mut String) {
        let mut writer = ObjectWriter::new(out);
        for (name, value) in &self.0 {
            value.write(writer.field(name));
        }
        writer.end();
    }
}

/// Writes a string with its quotes and escapes.
fn quote(text: &str, out: &mut String) {
    let is_plain = |b: u8| b >= 0x20 && b != b'"' && b != b'\\';
    if text.bytes().all(is_plain) {
        out.push('"');
        out.push_str(text);
        out.push('"');
    } else {
        out.push_str(&serde_json::Value::from(text).to_string());
    }
}

fn write_list<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    write: impl Fn(T, &mut String),
) {
    out.push('[');
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        write(item, out);
    }
    out.push(']');
}

/// Refuses a metadata file that would be too long to read back.
pub(crate) fn check_length(metadata: String) -> Result<String, Error> {
    match metadata.len() {
        0..=METADATA_BYTES_MAX => Ok(metadata),
        found => Err(Error::TooMany {
            path: "bytes of metadata".to_owned(),
            found,
            max: METADATA_BYTES_MAX,
        }),
    }
}

/// Writes the fields of an object one by one.
pub(crate) struct ObjectWriter<'a> {
    out: &'a mut String,
    is_first: bool,
}

impl<'a> ObjectWriter<'a> {
    pub(crate) fn new(out: &'a mut String) -> Self {
        out.push('{');
        Self { out, is_first: true }
    }

    /// Begins a field. The caller writes its value into the returned buffer.
    pub(crate) fn field(&mut self, name: &str) -> &mut String {
        if !std::mem::take(&mut self.is_first) {
            self.out.push(',');
        }
        quote(name, self.out);
        self.out.push(':');
        self.out
    }

    pub(crate) fn number(&mut self, name: &str, number: impl Into<i64>) {
        let number = number.into().to_string();
        self.field(name).push_str(&number);
    }

    pub(crate) fn text(&mut self, name: &str, text: &str) {
        quote(text, self.field(name));
    }

    pub(crate) fn objects<'o>(
        &mut self,
        name: &str,
        objects: impl IntoIterator<Item = &'o Object>,
    ) {
        write_list(self.field(name), objects, Object::write);
    }

    /// A field whose value is a map of strings.
    pub(crate) fn texts<'t>(
        &mut self,
        name: &str,
        texts: impl IntoIterator<Item = (&'t String, &'t String)>,
    ) {
        let mut inner = ObjectWriter::new(self.field(name));
        for (name, text) in texts {
            inner.text(name, text);
        }
        inner.end();
    }

    pub(crate) fn end(self) {
        self.out.push('}');
    }
}
