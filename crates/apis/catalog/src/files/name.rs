//! Names of metadata files.

use uuid::Uuid;

/// Returns the name that follows `current`, in the conventional form `00002-UUID.metadata.json`.
/// All clients decompress a file whose name ends in `.gz.metadata.json`.
pub(crate) fn next_name(current: Option<&str>, uuid: Uuid, is_compressed: bool) -> String {
    let number = current.and_then(number_of).map_or(0, |n| n.saturating_add(1));
    let compressed = if is_compressed { ".gz" } else { "" };
    format!("{number:05}-{uuid}{compressed}.metadata.json")
}

/// Parses the version number from names such as `00003-….metadata.json` and `v3.metadata.json`.
fn number_of(location: &str) -> Option<u32> {
    let name = location.rsplit('/').next()?;
    let name = name.strip_prefix('v').unwrap_or(name);
    let n_digits = name.bytes().take_while(u8::is_ascii_digit).count();
    let follows = name.as_bytes().get(n_digits)?;
    // A name that is only a UUID can begin with digits too.
    (*follows == b'-' && n_digits <= 7 || *follows == b'.').then_some(())?;
    name[..n_digits].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_count_up() {
        let uuid = Uuid::from_u128(1);
        let check = |current, expected: &str| {
            let name = next_name(current, uuid, false);
            assert_eq!(name, format!("{expected}-{uuid}.metadata.json"));
        };
        check(None, "00000");
        check(Some("s3://w/t/metadata/00000-x.metadata.json"), "00001");
        check(Some("s3://w/t/metadata/99999-x.gz.metadata.json"), "100000");
        check(Some("s3://w/t/metadata/v7.metadata.json"), "00008");
        check(Some("s3://w/t/metadata/table.json"), "00000");
        check(Some("s3://w/t/12345678-1234-1234-1234-123456789abc.json"), "00000");
        check(Some("s3://w/t/metadata/99999999999999.json"), "00000");
        let compressed = next_name(None, uuid, true);
        assert_eq!(compressed, format!("00000-{uuid}.gz.metadata.json"));
    }
}
