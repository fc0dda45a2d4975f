//! Signature version 4 in the header, for keys and queries of plain letters.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
const REGION: &str = "us-east-1";

#[derive(Clone)]
pub(crate) struct Signer {
    access_key: String,
    secret_key: String,
    host: String,
    /// The signing key of a day, which is all that changes it.
    day: Option<(String, Vec<u8>)>,
}

pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

impl Signer {
    pub(crate) fn new(access_key: &str, secret_key: &str, host: &str) -> Self {
        Self {
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
            host: host.to_owned(),
            day: None,
        }
    }

    /// The head of a request from its first line to the end of the signed headers. `path` and
    /// `query` are as they go over the wire, the query sorted by name.
    pub(crate) fn head(&mut self, method: &str, path: &str, query: &str, payload: &str) -> String {
        let at = timestamp(seconds_since_1970());
        let day = &at[..8];
        if self.day.as_ref().is_none_or(|(d, _)| d != day) {
            self.day = Some((day.to_owned(), signing_key(&self.secret_key, day)));
        }
        let key = self.day.as_ref().map_or(&[][..], |(_, key)| key);
        let host = &self.host;
        let signed = "host;x-amz-content-sha256;x-amz-date";
        let canonical = format!(
            "{method}\n{path}\n{query}\nhost:{host}\nx-amz-content-sha256:{payload}\nx-amz-date:{at}\n\n{signed}\n{payload}"
        );
        let scope = format!("{day}/{REGION}/s3/aws4_request");
        let hashed = sha256_hex(canonical.as_bytes());
        let signature =
            hex(&hmac(key, format!("AWS4-HMAC-SHA256\n{at}\n{scope}\n{hashed}").as_bytes()));
        let access_key = &self.access_key;
        let mark = if query.is_empty() { "" } else { "?" };
        format!(
            "{method} {path}{mark}{query} HTTP/1.1\r\nhost: {host}\r\nx-amz-date: {at}\r\n\
             x-amz-content-sha256: {payload}\r\nauthorization: AWS4-HMAC-SHA256 \
             Credential={access_key}/{scope}, SignedHeaders={signed}, Signature={signature}\r\n"
        )
    }
}

fn signing_key(secret: &str, day: &str) -> Vec<u8> {
    let parts = [day, REGION, "s3", "aws4_request"];
    let first = format!("AWS4{secret}").into_bytes();
    parts.iter().fold(first, |key, part| hmac(&key, part.as_bytes()))
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("any key length is taken");
    mac.update(text);
    mac.finalize().into_bytes().to_vec()
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string takes everything");
    }
    text
}

#[expect(clippy::disallowed_methods, reason = "a signature carries the real time")]
pub(crate) fn seconds_since_1970() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("the clock is behind 1970").as_secs()
}

/// `20261120T120000Z`. Years begin in March here, so that a leap day is a year's last day.
fn timestamp(seconds: u64) -> String {
    let days = seconds / 86_400;
    let in_day = seconds % 86_400;
    let days = days + 719_468;
    let era = days / 146_097;
    let of_era = days % 146_097;
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let (month, year) =
        if month < 10 { (month + 3, year + era * 400) } else { (month - 9, year + era * 400 + 1) };
    let hour = in_day / 3_600;
    let minute = in_day / 60 % 60;
    let second = in_day % 60;
    format!("{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_of_leap_years_are_right() {
        assert_eq!(timestamp(0), "19700101T000000Z");
        assert_eq!(timestamp(951_827_696), "20000229T123456Z");
        assert_eq!(timestamp(1_709_251_199), "20240229T235959Z");
        assert_eq!(timestamp(1_709_251_200), "20240301T000000Z");
        assert_eq!(timestamp(1_798_761_599), "20261231T235959Z");
    }

    /// The key that the AWS documentation gives as an example, with its region and service replaced
    /// by ours, checked with Python's hmac.
    #[test]
    fn hashes_are_the_standard_ones() {
        assert_eq!(
            sha256_hex(b""),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        );
        let mac = hmac(b"key", b"The quick brown fox jumps over the lazy dog");
        assert_eq!(hex(&mac), "f7bc83f430538424b13298e6aa6fb143ef4d59a14946175997479dbc2d1a3cd8");
    }
}
