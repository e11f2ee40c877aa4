//! Chosen runs of the simulator, and tests of its checkers.

mod deliberate_bugs;
mod seeds;
