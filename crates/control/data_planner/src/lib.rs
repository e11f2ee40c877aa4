//! The decisions about data: the steps of moves, restores and backups, and the copies and backups that stay.
//!
//! Pure. The manager proposes the changes of copies, whose roles `model/src/volume_copy.rs` draws.
//! `server/src/leader/backups` executes the tasks at the destination through agents. Each step can be interrupted and
//! repeated, and a new leader finds all of them in the replicated state.
//!
//! For copies, read `transfers`, `removals`, `orders` and `losses`. For the destination, start at [`Planner`].

mod transfers;

mod orders;
mod removals;

pub mod losses;
pub mod members;

mod planner;
mod schedule;

mod catalog;
mod recovery;
mod retention;

mod restore_nodes;
pub mod tags;

pub use catalog::Catalog;
pub use orders::volume_orders;
pub use planner::{Planner, Task, Work};
pub use recovery::{Choice, Recovery, lost_names};
pub use removals::removals;
pub use retention::{expired, expiries};
pub use schedule::{Now, due_at, is_overdue};
pub use transfers::{holds_attempts, next_change, paused_writer};
