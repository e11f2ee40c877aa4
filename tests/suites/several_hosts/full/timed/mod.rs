//! Tests with promises about time.

mod deploys;
mod disk;
mod faults;
mod lost;
mod rolling;
