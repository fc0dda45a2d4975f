//! The first stage of sharing: which rows and columns a recipient gets.
//!
//! [`Rules`] are a table's options for one recipient. A [`Policy`] applies them to the schema of one version: its `projection`
//! selects and masks columns, and its `filter` conditions select rows. A `binding` ties the options to the columns that they
//! named. `access` decides which tables a share may discover.
//!
//! **Invariant:** whatever can't be evaluated exactly is refused.

pub mod access;
pub mod binding;
pub mod convert;
mod error;
pub mod filter;
mod kept_types;
mod mask;
mod policy;
mod portable;
pub mod projection;
mod rules;
pub mod schema;
mod source;

pub use error::{internal, invalid};
pub use filter::{Arguments, parameters};
pub use kept_types::{KeptTypes, NeededLayout};
pub use policy::Policy;
pub use portable::PortableRules;
pub use rules::{Rules, has_hash_mask, today};
pub use source::{delta_table_ref, in_catalog};
