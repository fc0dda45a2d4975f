//! Policies in AWS's language, and their evaluation.
//!
//! [`Policy::parse`] reads a document strictly: what it does not understand it refuses, because a
//! rule that is silently left out is an API left open. [`Policy::parse_new`] also refuses actions
//! and ARNs that can match nothing. [`evaluate`] decides: nothing is allowed unless a statement allows it,
//! and a deny wins over every allow. Where a statement can't be evaluated, because it names a
//! variable that the request has no value for, an allow does not count and a deny does.
//!
//! **Invariants:** no I/O, no clock, no state. A condition sees only what code of the server has
//! put into the [`EvalContext`], under keys that are compile-time constants; no request header
//! reaches it by itself. Time is bounded by the sizes of document and request.

mod action;
mod built_in;
mod condition;
mod context;
mod error;
mod evaluate;
pub mod minio;
mod pattern;
mod policy;
pub mod statements;

pub use action::Action;
pub use built_in::{BUILT_IN_POLICIES, BuiltInPolicy, built_in_policy};
pub use condition::{CONDITION_KEYS, EXISTING_OBJECT_TAG, Network, REQUEST_OBJECT_TAG};
pub use context::EvalContext;
pub use error::Error;
pub use evaluate::{
    Decision, Reach, StatementRef, allows_by_name, concern, evaluate, evaluate_possible,
    evaluate_prefix, evaluate_some, reach,
};
pub use policy::{
    ACCOUNT, Applying, BucketPolicy, Effect, POLICY_BYTES_MAX, Policy, Resources, STATEMENTS_MAX,
};
