//! The output of jobs, migrations and schedules.

mod output;
mod pre_deploy;
mod schedules;
