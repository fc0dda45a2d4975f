//! What happens when a drive is opened.
//!
//! If the map was kept by the previous boot of the drive, it has a row for every segment file, and a
//! *quick start* opens only the unsealed segments and a sample of the sealed ones; the
//! [audit](crate::audit) checks the rest later. Otherwise, or if that finds a mismatch, the directory
//! is listed and every file is checked.
//!
//! A segment file is recognised by its header page, or by what else speaks of it when that is
//! damaged. When the map belongs to this drive and knows every segment in its present use, only
//! what lies behind the marks is read; otherwise the map is made again from directories and extents.
//! Extents of a sealed segment are taken from its directory, whose footer proves that they were
//! durable. Extents of others are scanned and their payload checked, because a crash may have left
//! a header without its bytes; what is not whole was never acknowledged. Everything found is staged
//! and settled by the rules of the map: of complete attempts the latest wins, unless it is deleted.
//!
//! A segment of an earlier boot is never appended to: a write that was under way when the process
//! was killed may still land in it. It is sealed as it is. A segment without any extent is removed.

mod identify;
mod run;
mod stage;

pub(crate) use identify::{Identified, identify_one};
pub(crate) use run::recover;
pub(crate) use stage::read_tombstones;
