//! The options that an owner has set on one table or source, and how commands change them.

use crate::mask::reveals_no_more;
use crate::rewrite::Rewrite;
use lakeport_proto::control::{
    Names, OwnColumns, OwnFilter, OwnOptions, SchemaSource, TableOptions,
};

/// In place of a mask, it lifts the one that a column has.
pub const NO_MASK: &str = "off";

/// Runs a statement for each option that is set or absent as a whole. It names every field, so a new one must be classified.
macro_rules! each_option {
    (|$own:ident, $other:ident| $body:expr) => {
        each_option!($own, $other, $body, history by_name exempt self_contained directory_access delete_protection
            maintenance_interval_secs allowed_locations columns excluded_columns row_filter partition_filter)
    };
    ($own:ident, $other:ident, $body:expr, $($field:ident)*) => {
        let OwnOptions { $($field: _,)* rewrite: _, never_rewrite: _, masks: _, absent_columns: _, has_start_version: _ } = $other;
        $({
            let $own = &mut $own.$field;
            let $other = &$other.$field;
            $body;
        })*
    };
}

/// Sets the options that `change` has.
pub fn set(own: &mut OwnOptions, change: &OwnOptions) {
    each_option!(|own, change| if change.is_some() {
        own.clone_from(change)
    });
    Rewrite::store_own(Rewrite::of_own(change).or(Rewrite::of_own(own)), own);
    own.masks.extend(change.masks.clone());
}

/// Drops the options that say the same as `source`, in which an absent one is off.
pub fn drop_redundant(own: &mut OwnOptions, source: &OwnOptions) {
    fn is_same<T: Default + PartialEq>(own: &T, other: Option<&T>) -> bool {
        own == other.unwrap_or(&T::default())
    }
    each_option!(|own, source| own.take_if(|own| is_same(own, source.as_ref())));
    if Rewrite::of_own(own) == Some(Rewrite::of_own(source).unwrap_or_default()) {
        Rewrite::store_own(None, own);
    }
    own.masks
        .retain(|column, mask| mask != source.masks.get(column).map_or(NO_MASK, String::as_str));
}

/// Drops the empty values that lift no restriction of `source`.
pub fn drop_empty(own: &mut OwnOptions, source: &OwnOptions) {
    for (own, source) in
        [(&mut own.columns, &source.columns), (&mut own.excluded_columns, &source.excluded_columns)]
    {
        own.take_if(|own| own.names.is_empty() && (source.is_none() || own.with_source));
    }
    for (own, source) in [
        (&mut own.row_filter, &source.row_filter),
        (&mut own.partition_filter, &source.partition_filter),
    ] {
        own.take_if(|own| own.text.is_empty() && (source.is_none() || own.with_source));
    }
    own.masks.retain(|column, mask| mask != NO_MASK || source.masks.contains_key(column));
}

/// Adjusts a discovered table's options to a change of its source. The table then gives no more than the change says, and keeps
/// its own restrictions.
pub fn follow_source(own: &mut OwnOptions, change: &OwnOptions) {
    // With each switch, the value that withholds data.
    for (own, given, strict) in [
        (&mut own.history, change.history, Some(false)),
        (&mut own.exempt, change.exempt, Some(false)),
        (&mut own.directory_access, change.directory_access, Some(false)),
        (&mut own.self_contained, change.self_contained, Some(true)),
        (&mut own.by_name, change.by_name, None),
        (&mut own.delete_protection, change.delete_protection, None),
    ] {
        own.take_if(|own| given.is_some() && Some(*own) != strict);
    }
    if change.rewrite.is_some() && Rewrite::of_own(own) != Some(Rewrite::On) {
        Rewrite::store_own(None, own);
    }
    own.maintenance_interval_secs.take_if(|_| change.maintenance_interval_secs.is_some());
    own.allowed_locations.take_if(|_| change.allowed_locations.is_some());
    for (own, given) in
        [(&mut own.columns, &change.columns), (&mut own.excluded_columns, &change.excluded_columns)]
    {
        own.iter_mut().for_each(|own| own.with_source |= given.is_some());
    }
    for (own, given) in [
        (&mut own.row_filter, &change.row_filter),
        (&mut own.partition_filter, &change.partition_filter),
    ] {
        own.iter_mut().for_each(|own| own.with_source |= given.is_some());
    }
    own.masks.retain(|column, mask| mask != NO_MASK || !change.masks.contains_key(column));
    for (column, given) in change.masks.iter().filter(|(_, given)| *given != NO_MASK) {
        if let Some(mask) = own.masks.get_mut(column).filter(|mask| !reveals_no_more(mask, given)) {
            mask.clone_from(given);
        }
    }
}

pub fn of_source(source: &SchemaSource) -> OwnOptions {
    let options = source.options.clone().unwrap_or_default();
    options.own.clone().unwrap_or_else(|| convert(source.history, &options, &OwnOptions::default()))
}

/// Converts a row of feature level 18 or below, which has only effective options. With the same source, rule and view, the result
/// [combines](crate::combine) to those again.
pub fn convert(history: bool, options: &TableOptions, source: &OwnOptions) -> OwnOptions {
    let added = options.inherited.clone().unwrap_or_default();
    let mut options = options.clone();
    if let Some(view) = &options.view {
        options.columns.clear();
        options.row_filter = remainder(&options.row_filter, &view.row_filter);
    }
    options.masks.retain(|column, mask| added.masks.get(column) != Some(&*mask));
    for column in source.masks.keys() {
        options.masks.entry(column.clone()).or_insert_with(|| NO_MASK.to_owned());
    }
    options.excluded_columns.retain(|column| !added.excluded_columns.contains(column));
    let mut own = OwnOptions {
        history: Some(history),
        has_start_version: false,
        by_name: Some(options.by_name),
        exempt: Some(options.exempt),
        rewrite: Some(options.rewrite),
        never_rewrite: options.never_rewrite,
        self_contained: Some(options.self_contained),
        directory_access: Some(options.directory_access),
        delete_protection: Some(options.delete_protection),
        maintenance_interval_secs: Some(options.maintenance_interval_secs),
        allowed_locations: Some(Names { names: options.allowed_locations }),
        columns: Some(columns(options.columns)),
        excluded_columns: Some(columns(options.excluded_columns)),
        row_filter: Some(filter(remainder(&options.row_filter, &added.row_filter))),
        partition_filter: Some(filter(remainder(
            &options.partition_filter,
            &added.partition_filter,
        ))),
        masks: options.masks,
        absent_columns: Vec::new(),
    };
    drop_redundant(&mut own, source);
    own
}

/// A filter without the one that was put around it.
fn remainder(filter: &str, outer: &str) -> String {
    let inner =
        filter.strip_prefix(&format!("({outer}) AND (")).and_then(|rest| rest.strip_suffix(')'));
    if filter == outer { String::new() } else { inner.unwrap_or(filter).to_owned() }
}

/// A list that replaces the source's.
pub fn columns(names: Vec<String>) -> OwnColumns {
    OwnColumns { names, with_source: false }
}

/// A filter that replaces the source's.
pub fn filter(text: String) -> OwnFilter {
    OwnFilter { text, with_source: false }
}
