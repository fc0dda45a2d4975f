//! Derives the options of a shared table ([`combine`]), says what they withhold, and decides whether they are wider than others.
//!
//! Rows, the model and the admin API's types are all converted to [`Restrictions`], which alone
//! answers these questions. To add an option, add its field to `TableOptions` and follow the
//! compiler's errors. An option that names columns or selects rows belongs in [`Filters`].
//!
//! **Invariant:** every conversion and comparison destructures its input without `..`, so a new
//! field does not compile until it is classified. What can't be shown to give the same or less
//! counts as wider.

mod binding;
mod combine;
mod filters;
mod mask;
pub mod own;
mod restrictions;
mod rewrite;
#[cfg(test)]
mod tests;
mod text;
mod widening;

pub use binding::bound_table;
pub use combine::{Conflict, Effective, combine};
pub use filters::Filters;
pub use mask::Mask;
pub use restrictions::Restrictions;
pub use rewrite::Rewrite;
pub use text::{Text, digest_of};
pub use widening::{Aspect, Widening};
