//! The decisions about off-site backups: which task runs when and where, which backups stay, and which ones return.
//!
//! Pure. `server/src/leader/backups` executes the tasks through agents, and the crate `repository` does their work. Each
//! task can be interrupted and repeated, and a new leader finds all of them in the replicated state.
//!
//! Start reading at [`Planner`]; then `schedule`, `retention` and `recovery`.

mod planner;
mod schedule;

mod recovery;
mod retention;

mod restore_nodes;
pub mod tags;

pub use planner::{Planner, Task, Work};
pub use recovery::{Choice, Recovery};
pub use retention::expired;
pub use schedule::{Now, due_at, is_overdue};
