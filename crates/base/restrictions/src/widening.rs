//! The ways in which restrictions give more than others.

/// What a [`Widening`] gives more of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    /// Columns, values behind a mask, or rows.
    ColumnsOrRows,
    /// Whatever the names in the filters, or the version numbers, have come to mean.
    Binding,
    /// Recent versions that were held back.
    Publishing,
    /// Earlier versions.
    History,
    /// The published version of a table without history, which a later start version withheld.
    PublishedStart,
    /// Values in the stored files that none of the table's rows has.
    StoredFiles,
    /// Every object in the table's folder.
    DirectoryAccess,
    /// Later tables of the same name.
    ByName,
    /// Files outside the table's folder.
    Locations,
    /// Tables of a namespace or prefix.
    Tables,
}

/// One way in which restrictions give more than others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Widening {
    pub aspect: Aspect,
    /// For the owner, as a change from the other restrictions. It contains no filter.
    pub description: String,
}

/// The items of `new` that `old` lacks, separated by commas; `None` if there are none.
pub(crate) fn added(old: &[String], new: &[String]) -> Option<String> {
    listed(new.iter().filter(|one| !old.contains(one)))
}

/// Names separated by commas; `None` if there are none.
pub(crate) fn listed<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    (!names.is_empty()).then(|| names.join(", "))
}
