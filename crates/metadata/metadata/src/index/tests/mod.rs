//! Tests of the index machine, through its bytes.

mod buckets;
mod clock;
mod contents;
mod delta_logs;
mod events;
mod fence;
mod folders;
mod governance;
mod harness;
mod housekeeping;
mod listing;
mod locating;
mod model;
mod model_compare;
mod model_test;
mod moving;
mod multipart;
mod naive_listing;
mod replication;
mod retained;
mod retries;
mod versioning;
mod window;
