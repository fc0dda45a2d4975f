//! The ways in which restrictions give more than others.

/// What a [`Widening`] gives more of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    /// Columns, values behind a mask, or rows.
    ColumnsOrRows,
    /// Whatever the names in the filters have come to mean.
    Binding,
    /// Recent versions that were held back.
    Publishing,
    /// Earlier versions.
    History,
    /// Deleted rows and dropped columns in the files as they are stored.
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
    let added = new.iter().filter(|one| !old.contains(one));
    let added: Vec<&str> = added.map(String::as_str).collect();
    (!added.is_empty()).then(|| added.join(", "))
}
