use super::{Json, Object};
use crate::error::Error;
use crate::limits::{JSON_DEPTH_MAX, METADATA_BYTES_MAX, REQUEST_BYTES_MAX};
use std::collections::HashSet;

impl Json {
    /// Fails if the text is not JSON, is longer than [`METADATA_BYTES_MAX`] or deeper than
    /// [`JSON_DEPTH_MAX`], or has an object with a duplicate key.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let fault = |at, reason| Err(Error::Json { at, reason });
        if text.len() > METADATA_BYTES_MAX {
            return fault(METADATA_BYTES_MAX, "too long");
        }
        let text = match std::str::from_utf8(text) {
            Ok(text) => text,
            Err(e) => return fault(e.valid_up_to(), "not UTF-8"),
        };
        let mut reader = Reader { text, at: 0, depth: 0 };
        let value = reader.value()?;
        match reader.peek() {
            None => Ok(value),
            Some(_) => reader.fault("trailing characters"),
        }
    }

    /// Reads the body of a request, which is an object.
    pub(crate) fn parse_request(body: &[u8]) -> Result<Object, Error> {
        if body.len() > REQUEST_BYTES_MAX {
            let at = REQUEST_BYTES_MAX;
            return Err(Error::Json { at, reason: "too long" });
        }
        Self::parse_object(body)
    }

    pub(crate) fn parse_object(text: &[u8]) -> Result<Object, Error> {
        match Self::parse(text)? {
            Self::Object(object) => Ok(object),
            _ => Err(Error::Json { at: 0, reason: "expected an object" }),
        }
    }
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
}

impl Reader<'_> {
    fn value(&mut self) -> Result<Json, Error> {
        match self.peek() {
            Some(b'{') => self.nested(Self::object).map(Json::Object),
            Some(b'[') => self.nested(Self::array).map(Json::Array),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number().map(Json::Number),
            Some(_) => self.word(),
            None => self.fault("unexpected end"),
        }
    }

    /// The next byte that is not whitespace.
    fn peek(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.at..];
        let spaces = rest.iter().take_while(|b| b" \t\r\n".contains(b)).count();
        self.at += spaces;
        rest.get(spaces).copied()
    }

    fn skip(&mut self, byte: u8) -> bool {
        let is_there = self.peek() == Some(byte);
        self.at += usize::from(is_there);
        is_there
    }

    fn nested<T>(&mut self, read: impl Fn(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == JSON_DEPTH_MAX {
            return self.fault("nested too deeply");
        }
        self.at += 1;
        self.depth += 1;
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    fn array(&mut self) -> Result<Vec<Json>, Error> {
        let mut items = Vec::new();
        if self.skip(b']') {
            return Ok(items);
        }
        loop {
            items.push(self.value()?);
            if self.skip(b']') {
                items.shrink_to_fit();
                return Ok(items);
            }
            if !self.skip(b',') {
                return self.fault("expected ',' or ']'");
            }
        }
    }

    fn object(&mut self) -> Result<Object, Error> {
        let mut fields = Vec::new();
        if self.skip(b'}') {
            return Ok(Object(fields));
        }
        loop {
            if self.peek() != Some(b'"') {
                return self.fault("expected a name in quotes");
            }
            let name = self.string()?;
            if !self.skip(b':') {
                return self.fault("expected ':'");
            }
            fields.push((name, self.value()?));
            if self.skip(b'}') {
                break;
            }
            if !self.skip(b',') {
                return self.fault("expected ',' or '}'");
            }
        }
        if has_name_twice(&fields) {
            return self.fault("duplicate key in an object");
        }
        fields.shrink_to_fit();
        Ok(Object(fields))
    }

    fn string(&mut self) -> Result<Box<str>, Error> {
        let start = self.at;
        let bytes = self.text.as_bytes();
        let mut is_plain = true;
        let mut at = start + 1;
        loop {
            match bytes.get(at) {
                None => return self.fault("unterminated string"),
                Some(b'"') => break,
                Some(b'\\') => {
                    is_plain = false;
                    at += 2;
                }
                Some(0..0x20) => {
                    self.at = at;
                    return self.fault("a control character in a string");
                }
                Some(_) => at += 1,
            }
        }
        self.at = at + 1;
        if is_plain {
            return Ok(self.text[start + 1..at].into());
        }
        match serde_json::from_str::<String>(&self.text[start..=at]) {
            Ok(text) => Ok(text.into()),
            Err(_) => Err(Error::Json { at: start, reason: "invalid escape in a string" }),
        }
    }

    /// `-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?`
    fn number(&mut self) -> Result<Box<str>, Error> {
        let start = self.at;
        self.step(b"-");
        let leads_with_zero = self.step(b"0");
        let is_whole = if leads_with_zero { self.digits() == 0 } else { self.digits() > 0 };
        let has_fraction = !self.step(b".") || self.digits() > 0;
        let has_exponent = !self.step(b"eE") || {
            self.step(b"+-");
            self.digits() > 0
        };
        if is_whole && has_fraction && has_exponent {
            Ok(self.text[start..self.at].into())
        } else {
            self.fault("not a number")
        }
    }

    /// Advances by one byte if it is one of `bytes`.
    fn step(&mut self, bytes: &[u8]) -> bool {
        let next = self.text.as_bytes().get(self.at);
        let is_there = next.is_some_and(|b| bytes.contains(b));
        self.at += usize::from(is_there);
        is_there
    }

    fn digits(&mut self) -> usize {
        let rest = &self.text.as_bytes()[self.at..];
        let n = rest.iter().take_while(|b| b.is_ascii_digit()).count();
        self.at += n;
        n
    }

    fn word(&mut self) -> Result<Json, Error> {
        let words =
            [("null", Json::Null), ("true", Json::Bool(true)), ("false", Json::Bool(false))];
        let rest = &self.text.as_bytes()[self.at..];
        for (word, value) in words {
            if rest.starts_with(word.as_bytes()) {
                self.at += word.len();
                return Ok(value);
            }
        }
        self.fault("not a value")
    }

    fn fault<T>(&self, reason: &'static str) -> Result<T, Error> {
        Err(Error::Json { at: self.at, reason })
    }
}

fn has_name_twice(fields: &[(Box<str>, Json)]) -> bool {
    // Most objects have a handful of fields, for which a set would cost more than it saves.
    if fields.len() <= 16 {
        let mut names = fields.iter().map(|(name, _)| name).enumerate();
        return names.any(|(at, name)| fields[..at].iter().any(|(n, _)| n == name));
    }
    let mut seen = HashSet::with_capacity(fields.len());
    !fields.iter().all(|(name, _)| seen.insert(name))
}
