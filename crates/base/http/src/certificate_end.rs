//! Reads a certificate's expiry, which the server and the doctor warn about.

use time::PrimitiveDateTime;
use time::macros::format_description;

/// Tags of the two forms in which a certificate names a time.
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// Tag of the version, which the oldest certificates do without.
const VERSION: u8 = 0xa0;

/// Seconds since 1970 at which a certificate in DER form ends; `None` when that can't be read.
pub fn certificate_ends_at(der: &[u8]) -> Option<i64> {
    let (_, certificate, _) = element(der)?;
    let (_, mut fields, _) = element(certificate)?;
    if fields.first() == Some(&VERSION) {
        fields = element(fields)?.2;
    }
    // Serial number, algorithm and issuer come first.
    for _ in 0..3 {
        fields = element(fields)?.2;
    }
    let (_, validity, _) = element(fields)?;
    let (_, _, end) = element(validity)?;
    let (tag, end, _) = element(end)?;
    let end = std::str::from_utf8(end).ok()?;
    let end = match tag {
        // Two digits for the year, from 1950 on.
        UTC_TIME if end < "5" => format!("20{end}"),
        UTC_TIME => format!("19{end}"),
        GENERALIZED_TIME => end.to_owned(),
        _ => return None,
    };
    let form = format_description!("[year][month][day][hour][minute][second]Z");
    let end = PrimitiveDateTime::parse(&end, form).ok()?;
    Some(end.assume_utc().unix_timestamp())
}

/// Tag and content of the first element, and what follows it.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let ([tag, first], rest) = der.split_first_chunk::<2>()?;
    let (len, rest) = match *first {
        short if short < 0x80 => (usize::from(short), rest),
        // So many bytes hold the length.
        long @ 0x81..=0x84 => {
            let (len, rest) = rest.split_at_checked(usize::from(long & 0x7f))?;
            let len = len.iter().fold(0, |len, byte| len << 8 | usize::from(*byte));
            (len, rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(len)?;
    Some((*tag, content, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_certificate_is_read_in_both_forms() {
        let key = rcgen::KeyPair::generate().unwrap();
        // From 2050 on the other form is used.
        for (year, expected) in [(2031, 1_924_992_000), (2061, 2_871_763_200)] {
            let mut params = rcgen::CertificateParams::new(vec!["lake".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let made = params.self_signed(&key).unwrap();
            assert_eq!(certificate_ends_at(made.der()), Some(expected), "{year}");
            for n in 0..made.der().len() {
                assert_eq!(certificate_ends_at(&made.der()[..n]), None, "cut off after {n} bytes");
            }
        }
    }
}
