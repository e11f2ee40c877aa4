//! Scripted dialogues with the core, and its properties under random events.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod core_properties;
mod core_scripts;
mod dialogue;
mod world;
