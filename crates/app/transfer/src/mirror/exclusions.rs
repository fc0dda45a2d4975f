//! What `--exclude` leaves out. A pattern also covers whatever is inside the folder or namespace that it matches.

/// Returns the shortest beginning of `path` that a pattern matches, if that ends before a `separator` or with the path.
pub(super) fn excluded_part<'a>(
    patterns: &[String],
    path: &'a str,
    separator: char,
) -> Option<&'a str> {
    let ends = path.match_indices(separator).map(|(at, _)| at).chain([path.len()]);
    let mut parts = ends.map(|end| &path[..end]).filter(|part| !part.is_empty());
    parts.find(|part| {
        let matches =
            |pattern: &String| lakeport_iam::minio::matches(pattern.trim_matches('/'), part);
        !part.ends_with(separator) && patterns.iter().any(matches)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_whole_names_and_their_content() {
        let patterns = ["tmp/", "raw/dt=*", "*_old", "crm.views"].map(str::to_owned);
        for (path, expected) in [
            ("tmp/", Some("tmp")),
            ("tmp/a/b/", Some("tmp")),
            ("tmp2/", None),
            ("a/tmp/", None),
            ("raw/", None),
            ("raw/dt=1/t/", Some("raw/dt=1")),
            ("eu/orders_old/", Some("eu/orders_old")),
            ("", None),
        ] {
            assert_eq!(excluded_part(&patterns, path, '/'), expected, "{path}");
        }
        assert_eq!(excluded_part(&patterns, "crm.views.v", '.'), Some("crm.views"));
        assert_eq!(excluded_part(&patterns, "crm", '.'), None);
    }
}
