//! Shares, with their rules, schemas, tables, volumes and publications.
//!
//! Of two definitions the narrower one applies. If neither is known to be narrower, the table is closed.

use super::{Merge, Side, id_in, is_subset, key_of};
use crate::error::Result;
use lakeport_metadata::control::replicated::{WITHHELD_GENERATION, tag};
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::table_row::Source;
use lakeport_proto::control::{
    Publishing, SchemaRow, SchemaSource, ShareRow, ShareRule, TableIdRow, TableOptions, TableRow,
    Timeline, VolumeRow,
};

fn narrower<'a, T>(old: &'a T, new: &'a T, is_within: fn(&T, &T) -> bool) -> Option<&'a T> {
    if is_within(new, old) { Some(new) } else { is_within(old, new).then_some(old) }
}

/// Whether SQL has one of these words, be it in a string.
pub(super) fn has_word(sql: &str, words: &[&str]) -> bool {
    let mut all = sql.split(|c: char| !c.is_ascii_alphabetic() && c != '_');
    all.any(|one| words.iter().any(|word| one.eq_ignore_ascii_case(word)))
}

fn is_filter_within(a: &str, b: &str) -> bool {
    let continues = |long: &str, short: &str, word: &str| {
        let next = long.strip_prefix(short).and_then(|rest| rest.get(..word.len()));
        next.is_some_and(|next| next.eq_ignore_ascii_case(word)) && !long.contains("--")
    };
    a == b
        || b.is_empty()
        || continues(b, a, " or ")
        || continues(a, b, " and ") && !has_word(a, &["or"])
}

fn is_rule_within(a: &ShareRule, b: &ShareRule) -> bool {
    is_filter_within(&a.row_filter, &b.row_filter)
        && is_filter_within(&a.partition_filter, &b.partition_filter)
        && b.masks.iter().all(|(column, mask)| a.masks.get(column) == Some(mask))
        && is_subset(&b.excluded_columns, &a.excluded_columns)
}

/// It names every field, so that a new option has to be classified.
fn rule_of(options: &TableOptions) -> ShareRule {
    let TableOptions {
        row_filter,
        partition_filter,
        masks,
        excluded_columns,
        // Compared by the caller.
        columns: _,
        schema_binding: _,
        allowed_locations: _,
        directory_access: _,
        rewrite: _,
        self_contained: _,
        by_name: _,
        exempt: _,
        view: _,
        // They permit nothing.
        delete_protection: _,
        maintenance_interval_secs: _,
        start_was_current: _,
        numbering: _,
        lineage: _,
        inherited: _,
    } = options.clone();
    ShareRule { row_filter, partition_filter, masks, excluded_columns, absent_columns: Vec::new() }
}

fn are_options_within(a: Option<&TableOptions>, b: Option<&TableOptions>) -> bool {
    let none = TableOptions::default();
    let (a, b) = (a.unwrap_or(&none), b.unwrap_or(&none));
    let mut rules = (rule_of(a), rule_of(b));
    // The same names may mean other columns now.
    let is_rebound = a.schema_binding != b.schema_binding
        && (&rules.0, &a.columns) == (&rules.1, &b.columns)
        && (rules.0 != ShareRule::default() || !a.columns.is_empty());
    if a.view.is_some() && lakeport_table_read::filter_implies(&a.row_filter, &b.row_filter) {
        // The primary follows a stricter view on the same proof.
        rules.1.row_filter.clear();
    }
    let is_closed = |options: &TableOptions| options.view.as_ref().is_some_and(|view| view.closed);
    is_rule_within(&rules.0, &rules.1)
        && is_closed(a) >= is_closed(b)
        && !is_rebound
        && (b.columns.is_empty() || !a.columns.is_empty() && is_subset(&a.columns, &b.columns))
        && is_subset(&a.allowed_locations, &b.allowed_locations)
        && a.directory_access <= b.directory_access
        && a.by_name <= b.by_name
        && a.exempt <= b.exempt
        // Original files still have deleted rows and dropped columns.
        && (a.rewrite || a.self_contained) >= (b.rewrite || b.self_contained)
}

fn mode(publishing: Option<&Publishing>) -> Option<&Mode> {
    publishing?.mode.as_ref()
}

fn is_mode_within(a: Option<&Publishing>, b: Option<&Publishing>) -> bool {
    match (mode(a), mode(b)) {
        (Some(Mode::DelaySecs(a)), Some(Mode::DelaySecs(b))) => a >= b,
        (Some(Mode::Manual(_) | Mode::DelaySecs(_)), None) => true,
        (a, b) => a == b,
    }
}

fn is_share_within(a: &ShareRow, b: &ShareRow) -> bool {
    let rule = |share: &ShareRow| share.rule.clone().unwrap_or_default();
    is_rule_within(&rule(a), &rule(b))
        && is_mode_within(a.publishing.as_ref(), b.publishing.as_ref())
}

fn is_source_within(a: &SchemaSource, b: &SchemaSource) -> bool {
    (a.bucket_id, &a.bucket, &a.namespace, &a.prefix)
        == (b.bucket_id, &b.bucket, &b.namespace, &b.prefix)
        && is_subset(&b.exclude, &a.exclude)
        && a.history <= b.history
        && are_options_within(a.options.as_ref(), b.options.as_ref())
}

fn is_same_table(a: &TableRow, b: &TableRow) -> bool {
    let is_same_source = match (&a.source, &b.source) {
        (Some(Source::Uniform(a)), Some(Source::Uniform(b))) if !a.table_uuid.is_empty() => {
            (&a.warehouse, &a.table_uuid, a.leave_out_columns)
                == (&b.warehouse, &b.table_uuid, b.leave_out_columns)
        }
        (a, b) => a == b,
    };
    a.table_id == b.table_id
        && is_same_source
        && a.buckets.iter().all(|x| b.buckets.iter().all(|y| x.name != y.name || x == y))
}

fn is_table_within(a: &TableRow, b: &TableRow) -> bool {
    a.history <= b.history
        && a.start_version >= b.start_version
        && is_mode_within(a.publishing.as_ref(), b.publishing.as_ref())
        && are_options_within(a.options.as_ref(), b.options.as_ref())
}

impl Merge<'_> {
    pub(super) fn share_name(&self, id: &[u8]) -> Result<String> {
        Ok(self.get::<ShareRow>(Side::New, &key_of(tag::SHARE, id))?.unwrap_or_default().name)
    }

    /// Whether the replica has granted the share of a row to anybody. If not, it is enough that the grants wait.
    fn is_granted(&self, key: &[u8]) -> Result<bool> {
        let share = self.get::<ShareRow>(Side::Old, &key_of(tag::SHARE, id_in(key)))?;
        Ok(share.is_some_and(|share| share.n_grants > 0))
    }

    fn note_in_share(
        &mut self,
        kind: u8,
        key: &[u8],
        path: [&str; 2],
        is_closed: bool,
    ) -> Result<()> {
        self.note(kind, format!("{}/{}", self.share_name(id_in(key))?, path.join("/")), is_closed);
        Ok(())
    }

    /// Its rule and mode are those that a promoted replica gives to the tables which it discovers.
    pub(super) fn share(&mut self, key: &[u8]) -> Result<()> {
        let (Some(old), Some(new)) = self.both::<ShareRow>(key)? else {
            return Ok(());
        };
        if old.n_grants == 0 {
            return Ok(());
        }
        let Some(ShareRow { rule, publishing, .. }) =
            narrower(&old, &new, is_share_within).cloned()
        else {
            for schema in self.new.keys_under(&key_of(tag::SCHEMA, id_in(key)))? {
                self.set_source(&schema, None)?;
            }
            return Ok(());
        };
        let row = ShareRow { rule, publishing, ..new };
        if self.put(key, &row)? {
            self.note(tag::SHARE, row.name, false);
        }
        Ok(())
    }

    fn set_source(&mut self, key: &[u8], source: Option<SchemaSource>) -> Result<()> {
        let row = SchemaRow { source, ..self.get(Side::New, key)?.unwrap_or_default() };
        if self.put(key, &row)? {
            self.note_in_share(tag::SCHEMA, key, [&row.name, "*"], row.source.is_none())?;
        }
        Ok(())
    }

    pub(super) fn schema(&mut self, key: &[u8]) -> Result<()> {
        let source = |side| self.get::<SchemaRow>(side, key).map(|row| row?.source);
        let (old, Some(new), true) =
            (source(Side::Old)?, source(Side::Merged)?, self.is_granted(key)?)
        else {
            return Ok(());
        };
        self.set_source(key, old.and_then(|old| narrower(&old, &new, is_source_within).cloned()))
    }

    /// Whether the replica's own source and rule would share a table just so, if it were promoted.
    fn would_discover(&self, key: &[u8], table: &TableRow) -> Result<bool> {
        let folded = lakeport_metadata::control::fold_name(&table.schema);
        let schema = key_of(tag::SCHEMA, [id_in(key), folded.as_bytes()].concat());
        let source = self.get::<SchemaRow>(Side::Old, &schema)?.and_then(|row| row.source);
        let is_held = |key: &[u8]| self.result.rows.contains_key(key);
        let is_as_source = |source: SchemaSource| {
            let unbound = |options: Option<TableOptions>| {
                options.map(|options| TableOptions { schema_binding: String::new(), ..options })
            };
            let (own, whole) = (unbound(table.options.clone()), unbound(source.options));
            table.history <= source.history && are_options_within(own.as_ref(), whole.as_ref())
        };
        Ok(table.discovered
            && source.is_some_and(is_as_source)
            && !is_held(&schema)
            && !is_held(&key_of(tag::SHARE, id_in(key))))
    }

    pub(super) fn table(&mut self, key: &[u8]) -> Result<()> {
        let (old, Some(new)) = self.both::<TableRow>(key)? else {
            return Ok(());
        };
        let is_open = !self.is_granted(key)? || old.is_none() && self.would_discover(key, &new)?;
        let old = old.filter(|old| is_same_table(old, &new));
        let chosen = match &old {
            _ if new.generation == WITHHELD_GENERATION => None,
            _ if is_open => Some(&new),
            Some(old) if old.generation != WITHHELD_GENERATION => {
                narrower(old, &new, is_table_within)
            }
            _ => None,
        };
        let closed = || TableRow { generation: WITHHELD_GENERATION, ..new.clone() };
        let mut row = chosen.map_or_else(closed, TableRow::clone);
        let path = [new.schema.as_str(), new.name.as_str()];
        if row != new {
            self.note_in_share(tag::TABLE, key, path, chosen.is_none())?;
        }
        let old = old.unwrap_or_default();
        if matches!(mode(new.publishing.as_ref()), Some(Mode::Manual(_)))
            && old.published != new.published
        {
            // After a promotion, another commit would get the number of a version that never arrived.
            row.published = old.published.filter(|before| {
                new.published.as_ref().is_some_and(|after| {
                    (&before.table_id, before.is_reference) == (&after.table_id, after.is_reference)
                        && before.version <= after.version
                })
            });
            if new.published.is_some() {
                let fresh = |own: &Timeline| Timeline { epoch: own.epoch, ..Timeline::default() };
                row.timeline = old.timeline.or_else(|| new.timeline.as_ref().map(fresh));
                self.note_in_share(tag::PUBLICATION, key, path, false)?;
            }
        }
        if row.timeline != new.timeline {
            for times in self.differing_under(&key_of(tag::PUBLICATION, &row.table_id)) {
                self.set(&times, self.old[&times].clone())?;
            }
        }
        self.put(key, &row)?;
        self.edit(&key_of(tag::TABLE_ID, &row.table_id), |id: &mut TableIdRow| {
            id.generation = row.generation
        })
    }

    pub(super) fn volume(&mut self, key: &[u8]) -> Result<()> {
        let (Some(new), true) = (self.get::<VolumeRow>(Side::New, key)?, self.is_granted(key)?)
        else {
            return Ok(());
        };
        let row = VolumeRow { generation: WITHHELD_GENERATION, ..new };
        if self.put(key, &row)? {
            self.note_in_share(tag::TABLE, key, [&row.schema, &row.name], true)?;
        }
        self.edit(&key_of(tag::VOLUME_ID, &row.volume_id), |id: &mut TableIdRow| {
            id.generation = row.generation
        })
    }
}
