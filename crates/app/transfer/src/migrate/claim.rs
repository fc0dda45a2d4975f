//! The record of a migration in progress: its source, and what it has brought into the target.
//!
//! It is stored in the descriptions of disabled groups without members; see `docs/internals/formats/migration-claim.md`.
//! An item is recorded before it is created, and until it is removed. Users, groups and versions carry their own marks.

use std::collections::BTreeSet;

/// The group with the first page.
const GROUP: &str = "minio-migration";
const PREFIX: &str = "Brought so far from MinIO ";
/// Format 1 has one page, and lists only access keys of the root.
const PREFIX_V1: &str = "Migration in progress from MinIO ";
/// Half of what a description may have.
const PAGE_BYTES: usize = 32 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) deployment: String,
    /// The claimed items, each as `KIND:NAME` without spaces.
    pub(super) items: BTreeSet<String>,
    /// Whether it has format 1, whose migration began in an empty store.
    pub(super) is_v1: bool,
}

/// The name of the group with this page, counted from 0.
pub(super) fn group_name(page: usize) -> String {
    if page == 0 { GROUP.to_owned() } else { format!("{GROUP}-{}", page + 1) }
}

pub(super) fn is_group_name(name: &str) -> bool {
    let is_number = |text: &str| text.parse::<usize>().is_ok();
    name.strip_prefix(GROUP)
        .is_some_and(|rest| rest.is_empty() || rest.strip_prefix('-').is_some_and(is_number))
}

pub(super) fn is_page(description: &str) -> bool {
    description.starts_with(PREFIX) || description.starts_with(PREFIX_V1)
}

impl Claim {
    /// Returns `None` if there is no first page.
    pub(super) fn parse<'a>(pages: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut claim = None;
        for page in pages {
            let v1 = page.strip_prefix(PREFIX_V1);
            let mut words = v1.or(page.strip_prefix(PREFIX))?.split(' ');
            let deployment = words.next()?.to_owned();
            let claim: &mut Self =
                claim.get_or_insert(Self { deployment, is_v1: v1.is_some(), ..Self::default() });
            let kind = if v1.is_some() { "key:" } else { "" };
            claim.items.extend(words.map(|word| format!("{kind}{word}")));
        }
        claim
    }

    /// Adding items moves others only to later pages, and removing items only to earlier ones.
    pub(super) fn pages(&self) -> Vec<String> {
        let head = format!("{PREFIX}{}", self.deployment);
        let mut pages = Vec::new();
        let mut page = head.clone();
        for item in &self.items {
            if page.len() + item.len() >= PAGE_BYTES {
                pages.push(std::mem::replace(&mut page, head.clone()));
            }
            page.push(' ');
            page.push_str(item);
        }
        pages.push(page);
        pages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_read() {
        let parse = |file: &str| Claim::parse(file.lines()).unwrap();
        let v1 = parse(include_str!("../../tests/data/v1/claim.txt"));
        assert!(v1.is_v1 && v1.items.iter().eq(["key:backup"]));
        let text = include_str!("../../tests/data/v2/claim.txt");
        let v2 = parse(text);
        assert_eq!((&v2.deployment, v2.is_v1, v2.items.len()), (&v1.deployment, false, 7));
        assert_eq!(v2.pages(), [text.trim_end()]);
    }

    #[test]
    fn many_items_fill_several_pages() {
        let items = (0..10_000).map(|n| format!("bucket:customer-{n}")).collect();
        let claim = Claim { deployment: "d".to_owned(), items, is_v1: false };
        let pages = claim.pages();
        assert!(pages.len() > 1 && pages.iter().all(|page| page.len() <= PAGE_BYTES));
        assert!((0..pages.len()).all(|page| is_group_name(&group_name(page))));
        assert_eq!(Claim::parse(pages.iter().map(String::as_str)), Some(claim));
    }
}
