//! A bucket over three groups, on metadata in memory.

mod buckets;
mod model;
mod moves;
mod world;
