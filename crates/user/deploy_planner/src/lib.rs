//! The decisions of a deploy on the user's machine: files, deployed state and options in; steps and warnings out.
//!
//! This crate does no I/O. The command line collects the facts, and a dry run uses the same decisions as a deploy.

pub mod builds;
pub mod commits;
pub mod home;
pub mod order;
pub mod owners;
pub mod removal;
pub mod services;
pub mod variables;

pub mod dockerfile;
pub mod dockerignore;
