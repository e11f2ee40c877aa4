//! Programs that run to completion: those of jobs and of `preDeploy`. The command of the main container names one.

use model::{ContainerSpec, ExitCause, Timestamp};

use crate::{behaviour::Lifecycle, random::Random};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Quick,
    /// Runs long enough for timeouts, faults and further requests.
    Long,
    /// Fails every second time.
    Unreliable,
    Failing,
}

impl Task {
    const ALL: [Task; 4] = [Task::Quick, Task::Long, Task::Unreliable, Task::Failing];

    pub(crate) fn draw(random: &mut Random) -> Task {
        if random.one_in(3) { random.pick(&[Task::Quick, Task::Long]) } else { random.pick(&Task::ALL) }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Task::Quick => "quick",
            Task::Long => "long",
            Task::Unreliable => "unreliable",
            Task::Failing => "failing",
        }
    }

    /// Returns the program of a container. `None` if it serves requests instead.
    pub(crate) fn of(spec: &ContainerSpec) -> Option<Task> {
        let word = spec.command.as_ref()?.first()?;
        Task::ALL.into_iter().find(|task| task.as_str() == word)
    }

    /// Draws the future of a process. Most answer a stop signal with exit code 0, although their work is not done.
    pub(crate) fn lifecycle(self, now: Timestamp, random: &mut Random) -> Lifecycle {
        let (takes, fails) = match self {
            Task::Quick => (random.millis(1, 1_000), false),
            Task::Long => (random.millis(2_000, 15_000), false),
            Task::Unreliable => (random.millis(1, 4_000), random.one_in(2)),
            Task::Failing => (random.millis(1, 2_000), true),
        };
        let code = if fails { random.between(1, 3) as u8 } else { 0 };
        Lifecycle {
            ready_from: None,
            stalls: None,
            hangs_from: None,
            ends: Some((now + takes, ExitCause::Code(code))),
            exits_after_stop: (!random.one_in(4)).then(|| random.millis(1, 500)),
        }
    }
}
