//! The public face of policies: a table of documents, refusals, and a naive evaluator beside ours.

#![allow(clippy::unwrap_used)] // helpers of tests panic as tests do

mod arns;
mod bucket_policy;
mod concerns;
mod conditions;
mod documents;
mod minio;
mod naive;
mod named_shares;
mod prefixes;
mod refusals;
