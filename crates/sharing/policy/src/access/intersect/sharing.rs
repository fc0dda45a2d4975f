//! Shares, with their rules, schemas, tables, volumes and publications.
//!
//! Of two definitions the narrower one applies. If neither is known to be narrower, the table is closed.

use super::Result;
use super::{Merge, Side, id_in, key_of};
use crate::access::exemption::{is_denied, is_restricted};
use lakeport_metadata::control::replicated::{WITHHELD_GENERATION, tag};
use lakeport_metadata::control::{self, Restrictions};
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::table_row::Source;
use lakeport_proto::control::{
    Publishing, SchemaRow, SchemaSource, ShareRow, TableIdRow, TableOptions, TableRow, Timeline,
    VolumeRow, WithheldRow,
};

fn narrower<'a, T>(old: &'a T, new: &'a T, is_within: fn(&T, &T) -> bool) -> Option<&'a T> {
    if is_within(new, old) { Some(new) } else { is_within(old, new).then_some(old) }
}

fn mode(publishing: Option<&Publishing>) -> Option<&Mode> {
    publishing?.mode.as_ref()
}

fn with_mode<'a>(own: Option<Restrictions<'a>>, mode: Option<&Publishing>) -> Restrictions<'a> {
    let publishing = control::Publishing::from(mode.cloned()).text().map(Into::into);
    Restrictions { publishing, ..own.unwrap_or_default() }
}

fn is_share_within(a: &ShareRow, b: &ShareRow) -> bool {
    let [a, b] = [a, b].map(|row| {
        with_mode(row.rule.as_ref().map(Restrictions::of_rule), row.publishing.as_ref())
    });
    !a.is_wider_than(&b)
}

fn is_source_within(a: &SchemaSource, b: &SchemaSource) -> bool {
    let is_exempt = |source: &SchemaSource| source.options.iter().any(|options| options.exempt);
    (a.bucket_id, &a.bucket, &a.namespace, &a.prefix)
        == (b.bucket_id, &b.bucket, &b.namespace, &b.prefix)
        && (is_exempt(b) || !is_exempt(a))
        && (b.other_buckets || !a.other_buckets)
        && !Restrictions::of_source(a).is_wider_than(&Restrictions::of_source(b))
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
    let is_closed = |row: &TableRow| {
        row.options.iter().flat_map(|options| &options.view).any(|view| view.closed)
    };
    let [own, other] = [a, b].map(|row| {
        with_mode(row.options.as_ref().map(Restrictions::of), row.publishing.as_ref())
            .with_history(row.history, row.start_version)
    });
    is_closed(a) >= is_closed(b) && !own.is_wider_than(&other)
}

/// Without what is specific to one table, so that it can be compared with a source or with a predecessor.
fn unbound(options: Option<&TableOptions>, history: bool) -> Restrictions<'_> {
    let own = options.map(Restrictions::of).unwrap_or_default().with_history(history, 0);
    Restrictions { binding: None, n_reopenings: 0, numbering: None, ..own }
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
        let prunes_before_copy = old.prunes_before_copy && new.prunes_before_copy;
        let is_known_unrestricted = old.is_known_unrestricted && new.is_known_unrestricted;
        let row = ShareRow { rule, publishing, prunes_before_copy, is_known_unrestricted, ..new };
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

    /// Whether a table, source or withheld table of the share is restricted at the replica.
    fn has_restrictions(&mut self, share: &[u8]) -> Result<bool> {
        if let Some(known) = self.restricted_shares.get(share) {
            return Ok(*known);
        }
        let mut found = false;
        for kind in [tag::SCHEMA, tag::WITHHELD_TABLE, tag::TABLE] {
            for key in self.keys_under(&key_of(kind, share))? {
                let options = match kind {
                    tag::SCHEMA => {
                        self.get::<SchemaRow>(Side::Old, &key)?.and_then(|row| row.source?.options)
                    }
                    tag::TABLE => {
                        self.get::<TableRow>(Side::Old, &key)?.and_then(|row| row.options)
                    }
                    _ => {
                        self.get::<WithheldRow>(Side::Old, &key)?.and_then(|row| row.table?.options)
                    }
                };
                found |= options.as_ref().is_some_and(is_restricted);
            }
        }
        self.restricted_shares.insert(share.to_vec(), found);
        Ok(found)
    }

    /// Whether the replica's own source and rule would share a table just so, if it were promoted.
    fn would_discover(&mut self, key: &[u8], table: &TableRow) -> Result<bool> {
        let folded = control::fold_name(&table.schema);
        let schema = key_of(tag::SCHEMA, [id_in(key), folded.as_bytes()].concat());
        let source = self.get::<SchemaRow>(Side::Old, &schema)?.and_then(|row| row.source);
        let Some(source) = source.filter(|_| table.discovered) else {
            return Ok(false);
        };
        let own = unbound(table.options.as_ref(), table.history);
        let mut is_exempt = source.options.iter().any(|options| options.exempt);
        for key in self.differing_under(&key_of(tag::WITHHELD_TABLE, id_in(key))) {
            if let Some(WithheldRow { table: Some(earlier), is_removed }) =
                self.get(Side::Old, &key)?
                && (&earlier.schema, &earlier.name) == (&table.schema, &table.name)
            {
                if is_removed
                    || own.is_wider_than(&unbound(earlier.options.as_ref(), earlier.history))
                {
                    return Ok(false);
                }
                is_exempt = !earlier.options.as_ref().is_some_and(is_denied);
            }
        }
        if !is_exempt && !own.withholds_columns_or_rows() && self.has_restrictions(id_in(key))? {
            return Ok(false);
        }
        let is_held = |key: &[u8]| self.result.rows.contains_key(key);
        Ok(!own.is_wider_than(&unbound(source.options.as_ref(), source.history))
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

    /// A removed table stays withheld for as long as its exclusion does.
    pub(super) fn withheld_table(&mut self, key: &[u8]) -> Result<()> {
        let is_removed = |side| {
            self.get::<WithheldRow>(side, key).map(|row| row.is_some_and(|row| row.is_removed))
        };
        let has_share = self.new.row(&key_of(tag::SHARE, id_in(key)))?.is_some();
        if is_removed(Side::Old)? && !is_removed(Side::New)? && has_share && self.is_granted(key)? {
            self.set(key, self.old[key].clone())?;
        }
        Ok(())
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
