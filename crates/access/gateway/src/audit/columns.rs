//! The columns that a request gave access to.

use super::trace::note;

/// The bytes of a record's column names, with their quotes and commas.
const LISTED_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    Visible,
    Masked,
    Withheld,
}

/// The names are those of the source table. A field of a struct is `column.field`, and a name includes the fields in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Columns {
    pub visible: Vec<String>,
    pub masked: Vec<String>,
    pub withheld: Vec<String>,
    /// What holds for a column that is in no list; `None` if that is unknown.
    pub others: Option<Exposure>,
}

impl Columns {
    /// These are all columns of the table, and all are visible.
    pub fn visible(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { visible: names.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// No list, and the same for every column.
    pub fn all(exposure: Exposure) -> Self {
        Self { others: Some(exposure), ..Self::default() }
    }

    pub fn memory_bytes(&self) -> usize {
        let n_names = self.visible.len() + self.masked.len() + self.withheld.len();
        size_of::<Self>() + self.bytes() + n_names * size_of::<String>()
    }

    fn bytes(&self) -> usize {
        list_bytes(&self.visible) + list_bytes(&self.masked) + list_bytes(&self.withheld)
    }

    /// Fits the lists into a record. The longest becomes [`Self::others`]. If that is not enough, the last names are left
    /// out instead, and so are unknown.
    fn bounded(mut self) -> Self {
        let total = self.bytes();
        if total <= LISTED_BYTES_MAX {
            return self;
        }
        let mut lists = [
            (Exposure::Visible, &mut self.visible),
            (Exposure::Masked, &mut self.masked),
            (Exposure::Withheld, &mut self.withheld),
        ];
        if let Some((exposure, longest)) = lists.iter_mut().max_by_key(|(_, list)| list_bytes(list))
            && total - list_bytes(longest) <= LISTED_BYTES_MAX
            && self.others.is_none_or(|others| others == *exposure)
        {
            **longest = Vec::new();
            self.others = Some(*exposure);
            return self;
        }
        // In this order, so that a struct never has its withheld fields listed without its visible ones.
        let mut filled = 0;
        for (_, list) in lists {
            list.retain(|name| {
                filled += name_bytes(name);
                filled <= LISTED_BYTES_MAX
            });
            list.shrink_to_fit();
        }
        self.others = None;
        self
    }
}

fn name_bytes(name: &str) -> usize {
    name.len() + 3
}

fn list_bytes(names: &[String]) -> usize {
    names.iter().map(|name| name_bytes(name)).sum()
}

/// Names the columns of a recipient's query, or of a table that a user reads.
pub fn columns(columns: Columns) {
    let columns = Box::new(columns.bounded());
    note(|event| event.columns = Some(columns));
}

/// Says that the request opens the stored files, which may have further columns than those that [`columns`] has named.
pub fn all_columns_visible() {
    note(|event| event.columns.get_or_insert_default().others = Some(Exposure::Visible));
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn names(prefix: char, n: usize) -> Vec<String> {
        (0..n).map(|at| format!("{prefix}{at:040}")).collect()
    }

    proptest! {
        #[test]
        fn bounded_lists_say_nothing_false(v in 0..400_usize, m in 0..400_usize, w in 0..400_usize) {
            let all = Columns { visible: names('v', v), masked: names('m', m), withheld: names('w', w), others: None };
            let kept = all.clone().bounded();
            prop_assert!(kept.bytes() <= LISTED_BYTES_MAX);
            let lists = [
                (Exposure::Visible, &all.visible, &kept.visible),
                (Exposure::Masked, &all.masked, &kept.masked),
                (Exposure::Withheld, &all.withheld, &kept.withheld),
            ];
            let longest = lists.iter().map(|(_, names, _)| list_bytes(names)).max().unwrap();
            let can_be_exact = all.bytes() - longest <= LISTED_BYTES_MAX;
            for (exposure, names, listed) in lists {
                prop_assert!(names.starts_with(listed));
                if listed.len() < names.len() {
                    prop_assert_eq!(kept.others, can_be_exact.then_some(exposure));
                }
            }
        }
    }
}
