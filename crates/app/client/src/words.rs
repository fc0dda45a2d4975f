//! Checks the names on a command line, and reads the files that it names.

use crate::ClientError;
use std::io::Read;

/// Largest secret or document read from a file: policies are a few kilobytes.
const INPUT_MAX_BYTES: u64 = 1 << 20;

/// Reads the name of an alias where nothing else belongs.
pub fn parse_alias(word: &str) -> Result<String, ClientError> {
    let word = word.trim_end_matches('/');
    check_word("alias", word)?;
    Ok(word.to_owned())
}

/// Refuses names that would change the route they are put into.
pub fn check_word(what: &str, word: &str) -> Result<(), ClientError> {
    let is_bad = word.is_empty()
        || word == "."
        || word == ".."
        || word.contains('/')
        || word.chars().any(char::is_control);
    if is_bad {
        return Err(ClientError::usage(
            format!("'{word}' is not a valid {what} name"),
            "a name must not be empty, '.' or '..', or contain '/' or control characters",
        ));
    }
    Ok(())
}

pub fn read_input(path: &str) -> Result<String, ClientError> {
    let fail = |e| ClientError::local(if path == "-" { "standard input" } else { path }, e);
    let mut input: Box<dyn Read> = if path == "-" {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).map_err(fail)?)
    };
    let mut bytes = Vec::new();
    let n = input.by_ref().take(INPUT_MAX_BYTES + 1).read_to_end(&mut bytes).map_err(fail)?;
    if n as u64 > INPUT_MAX_BYTES {
        let message = format!("longer than {INPUT_MAX_BYTES} bytes");
        return Err(ClientError::malformed(path, message));
    }
    // A certificate in DER begins as a long ASN.1 sequence.
    let hint = if bytes.starts_with(&[0x30, 0x82]) {
        ": convert a DER certificate to PEM with `openssl x509 -inform der`"
    } else {
        ""
    };
    String::from_utf8(bytes)
        .map_err(|_| ClientError::malformed(path, format!("not valid UTF-8 text{hint}")))
}
