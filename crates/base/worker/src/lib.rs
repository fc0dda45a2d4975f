//! Worker processes: children of the node that run the same binary, so that a decoder's crash or hunger for memory ends
//! one task and not the node.
//!
//! The [`Supervisor`] starts them, keeps idle ones, and limits the memory and CPU time of busy ones. A worker and the node
//! exchange frames over a [`Link`]. What the frames mean is up to the crates above.
//!
//! **Invariant:** a worker inherits no secret: no environment variable that may hold one, no open file, and no memory.

mod link;
mod load;
mod pacing;
mod priority;
mod process;
mod supervisor;
mod watch;

pub use link::{Frame, Link};
pub use priority::{demote, is_demoted};
pub use process::{Death, Worker, command, connect_to_node, enter};
pub use supervisor::{Limits, Supervisor};
pub use watch::Watch;
