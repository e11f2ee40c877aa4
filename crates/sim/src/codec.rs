//! The server's codec, with deliberate bugs between the log and the state. For a server of an older version, it
//! refuses entries of newer feature levels.

use std::cell::RefCell;

use manager::{Codec, CodecError};
use model::{FeatureLevel, ReplicaTemplate, RevisionNumber, ServiceKey, StageProgress};
use raft_log::codec::WireCodec;
use store::{Command, RunStep, State, Step};

use crate::bug::Bug;

#[derive(Debug)]
pub(crate) struct SimCodec {
    bug: Option<Bug>,
    known: FeatureLevel,
    held_back: RefCell<Option<Command>>,
    /// The baseline of the last stage.
    baseline: RefCell<Option<(ServiceKey, RevisionNumber)>>,
}

impl SimCodec {
    pub(crate) fn new(bug: Option<Bug>, known: FeatureLevel) -> SimCodec {
        SimCodec { bug, known, held_back: RefCell::default(), baseline: RefCell::default() }
    }

    fn with_wrong_stages(&self, mut command: Command) -> Command {
        let Command::Progress { service, steps, .. } = &mut command else { return command };
        let last = steps.iter().rev().find_map(|step| match step {
            Step::Stage(stage) => *stage,
            _ => None,
        });
        match last {
            Some(stage) if self.bug == Some(Bug::ShrinkBaseline) => {
                self.baseline.replace(Some((service.clone(), stage.baseline)));
            }
            Some(stage) if stage.since.is_some() => {
                steps.push(Step::Stage(Some(StageProgress {
                    position: stage.position.next(),
                    since: None,
                    ..stage
                })));
            }
            Some(_) | None => {}
        }
        if let Some((_, baseline)) = self.baseline.borrow().as_ref().filter(|(of, _)| of == service) {
            steps.retain(|step| !matches!(step, Step::Create { revision, .. } if revision == baseline));
        }
        command
    }

    fn check_level(&self, level: FeatureLevel) -> Result<(), CodecError> {
        let is_known = level <= self.known;
        is_known.then_some(()).ok_or_else(|| CodecError(format!("this build does not know {level}")))
    }
}

/// A deliberate bug: removes the events for skipped times from a command.
fn without_skipped_times(mut command: Command) -> Command {
    if let Command::Progress { steps, .. } = &mut command {
        for step in steps {
            if let Step::Run(RunStep::Schedule { skipped, .. }) = step {
                *skipped = None;
            }
        }
    }
    command
}

/// A deliberate bug: triples the repairs in a command.
fn with_repeated_repairs(mut command: Command) -> Command {
    if let Command::Progress { steps, .. } = &mut command {
        let repairs =
            Vec::from_iter(steps.iter().filter(|step| matches!(step, Step::Repair { .. })).cloned());
        steps.extend([repairs.clone(), repairs].concat());
    }
    command
}

impl Codec for SimCodec {
    fn encode_command(&self, command: &Command) -> Vec<u8> {
        if self.bug == Some(Bug::SkipSilently) {
            return WireCodec.encode_command(&without_skipped_times(command.clone()));
        }
        if matches!(self.bug, Some(Bug::SkipPause | Bug::ShrinkBaseline)) {
            return WireCodec.encode_command(&self.with_wrong_stages(command.clone()));
        }
        if self.bug == Some(Bug::RepeatRepairs) {
            return WireCodec.encode_command(&with_repeated_repairs(command.clone()));
        }
        if let (Some(Bug::StoreInvalidSpec), Command::Apply(apply)) = (self.bug, command) {
            let mut apply = apply.clone();
            apply.spec.update.min_ready = apply.spec.update.progress_deadline;
            return WireCodec.encode_command(&Command::Apply(apply));
        }
        WireCodec.encode_command(command)
    }

    fn decode_command(&self, bytes: &[u8]) -> Result<Command, CodecError> {
        let command = WireCodec.decode_command(bytes)?;
        self.check_level(match &command {
            Command::Raise { to } => *to,
            command => command.needs(),
        })?;
        if self.bug != Some(Bug::SwapEntries) {
            return Ok(command);
        }
        // Returns the previous command instead, so that from the second one on, each is applied one entry too late.
        let before = self.held_back.replace(Some(command.clone()));
        Ok(before.unwrap_or(command))
    }

    fn encode_snapshot(&self, state: &State) -> Vec<u8> {
        WireCodec.encode_snapshot(state)
    }

    fn decode_snapshot(&self, bytes: &[u8]) -> Result<State, CodecError> {
        let state = WireCodec.decode_snapshot(bytes)?;
        self.check_level(state.level())?;
        Ok(state)
    }

    fn encode_template(&self, template: &ReplicaTemplate) -> Vec<u8> {
        WireCodec.encode_template(template)
    }
}
