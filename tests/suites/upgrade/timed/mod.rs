//! Upgrades during which no request may fail or take long.

mod one_command;
mod rolling;
mod unchanged;
