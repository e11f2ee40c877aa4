//! No replica starts before its migration has succeeded, and two migrations of a service never run at once.
//!
//! Each program knows the schema that it needs from a variable, as a real one does from its code. So the check does not
//! depend on the revisions and rollouts in the state.

use agent_core::ContainerId;
use model::{Assignment, EnvValue, ReplicaTemplate, RunCause};

use super::runs::{KnownAttempt, Progress};
use crate::{Exemption, plan::team, world::World};

/// The variable with the number of commands that create the schema, followed by a unique word.
pub(crate) const SCHEMA: &str = "SCHEMA";

impl World {
    /// Checks that all commands of its revision have succeeded when a container of a serving replica starts.
    pub(super) fn check_migrated(&mut self, id: &ContainerId, assignment: &Assignment) {
        let template = &assignment.template;
        let Some(EnvValue::Text(schema)) = template.main.env.get(SCHEMA) else { return };
        let commands = schema.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        let has_done = |attempt: &KnownAttempt, command: u32, except: Option<&str>| {
            attempt.slot.get() == command
                && attempt.is(&Progress::Succeeded)
                && attempt
                    .execution
                    .as_ref()
                    .is_some_and(|one| has_same_settings(&one.template, template, except))
        };
        let is_done = |command: &u32| {
            let has_run = |except| self.attempts.known.values().any(|it| has_done(it, *command, except));
            has_run(None) || self.cx.exempts(Exemption::MigratedWithOtherSecret, has_run(Some(team::KEY)))
        };
        if let Some(command) = (1..=commands).find(|command| !is_done(command)) {
            let detail = format!("{id} of {} starts before command {command}", assignment.service);
            self.cx.violate("no replica starts before its migration has succeeded", detail);
        }
    }

    /// Checks a migration that starts. A restored cluster cannot wait for attempts that its backup does not have.
    pub(super) fn check_single_migration(&mut self, name: &str, new: &KnownAttempt) {
        let mut running = self.attempts.known.iter().filter(|(_, one)| one.is(&Progress::Running));
        let other = running.find(|(_, one)| {
            one.cause == RunCause::PreDeploy
                && one.run.service == new.run.service
                && one.precedes_restore == new.precedes_restore
        });
        if let Some((other, _)) = other {
            self.cx.violate("migrations of a service never overlap", format!("{name} starts beside {other}"));
        }
    }
}

/// Whether a command ran with the image and the variables of a replica, including the values of its configs.
fn has_same_settings(command: &ReplicaTemplate, replica: &ReplicaTemplate, except: Option<&str>) -> bool {
    let (command, replica) = (&command.main, &replica.main);
    let mut settings = replica.env.iter().filter(|(name, _)| Some(name.as_str()) != except);
    command.image == replica.image && settings.all(|(name, value)| command.env.get(name) == Some(value))
}
