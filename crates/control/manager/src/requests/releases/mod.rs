//! Releases: [`begin`] stores one before its changes, [`orchestrator::Judge`] judges its services, and [`finish`] brings it to its
//! end, with [`undo`] if an atomic one fails. [`data`] knows when volumes stand in the way of that, and [`values`] which
//! configs and secrets return. [`remarks`] says what is left.
//! [`by_hand`] adds all other changes to the history.
//!
//! Each step follows from the state and the reports of nodes, so neither a new leader nor an ended client changes the
//! result. Only the duration of a doubt is in the leader's memory, and begins again with the next one.

mod begin;
mod finish;

mod undo;

mod by_hand;
mod data;
mod remarks;
mod values;

pub(crate) use self::{
    begin::{Beginning, with_short_subject},
    by_hand::ByHand,
};
