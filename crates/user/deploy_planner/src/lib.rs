//! The decisions of a deploy on the user's machine. This crate does no I/O.
//!
//! The command line loads an [`Input`], collects the [`Facts`], calls [`plan()`], and executes the steps or prints them.
//! `down` has [`removal::plan`] in the place of that function.

mod plan;
pub mod removal;

mod deployed;
mod facts;
mod input;
mod messages;
mod options;
mod origin;

pub mod builds;
pub mod commits;
pub mod home;
pub mod members;
pub mod open_ports;
pub mod order;
pub mod owners;
pub mod services;
pub mod variables;

pub mod dockerfile;
pub mod dockerignore;

pub use self::{
    deployed::{Deployed, DeployedService, DeployedVolume},
    facts::{Checkout, Docker, Facts, Local, Move, Source, shown},
    input::{Declared, Dependencies, Input, Needs},
    messages::{Message, Messages, Question, Reason, Refusal},
    options::{Options, Purpose, Up},
    origin::{Origin, is_content},
    plan::{
        Decision, Plan, Release, Step, checkouts, file_owners, folders, local_data, new_volumes, plan,
        running_mounts,
    },
};
