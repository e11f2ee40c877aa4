//! The question before a command carries out its plan.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};

use client::{Client, text::one_line};
use deploy_planner::Question;
use model::{Downgrades, ServiceKey};

use crate::{
    args::{Consent, Downgrade},
    exit::{Failure, OrFail as _},
    output::report,
};

/// Fails unless the user agrees on a terminal.
pub(super) fn confirm() -> Result<(), Failure> {
    match agrees("Continue?")? {
        true => Ok(()),
        false => Err(Failure::new("nothing was changed").help("--yes carries out this plan")),
    }
}

/// Asks a question on a terminal. The default answer, and that of scripts, is no.
pub(super) fn agrees(question: &str) -> Result<bool, Failure> {
    let mut answer = String::new();
    if stdin().is_terminal() {
        prompt(&format!("{} [y/N] ", Vec::from_iter(question.lines().map(one_line)).join("\n")));
        stdin().read_line(&mut answer).or_fail("the answer cannot be read")?;
    }
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Whether a person can answer questions, and has not declined them.
pub(super) fn is_asked(consent: Consent) -> bool {
    !consent.yes && stdin().is_terminal()
}

/// Gives a client the consent of `--downgrade`, which also covers the services that its command has `named`. With `asks`,
/// a person on a terminal can give more.
pub(super) fn allow_downgrades<'a>(
    client: &mut Client,
    option: &Downgrade,
    named: impl IntoIterator<Item = &'a ServiceKey>,
    asks: bool,
) {
    if let Some(services) = option.downgrade.clone() {
        client.downgrades.given = Downgrades { failed: true, services };
        named.into_iter().for_each(|service| client.downgrades.given.add(service));
    }
    client.downgrades.ask = asks.then_some(|question| agrees(question).unwrap_or(false));
}

/// States a danger on a terminal, and fails unless the user accepts it. Scripts go on without a question.
pub(super) fn confirm_danger(consent: Consent, danger: &str) -> Result<(), Failure> {
    if !is_asked(consent) {
        return Ok(());
    }
    prompt(&format!("{}\n", one_line(danger)));
    confirm()
}

/// Like [`confirm_danger`], unless there is nothing to delete.
pub(super) fn confirm_deletion(
    consent: Consent,
    kind: &str,
    names: impl IntoIterator<Item = impl ToString>,
) -> Result<(), Failure> {
    match Vec::from_iter(names.into_iter().map(|name| name.to_string())).join(", ").as_str() {
        "" => Ok(()),
        names => confirm_danger(consent, &format!("This deletes the data of {kind} {names}.")),
    }
}

/// Fails unless the user agrees to a deletion that nothing can undo. Scripts need `--yes`.
pub(super) fn confirm_final_deletion(consent: Consent, what: &str) -> Result<(), Failure> {
    match consent.yes || agrees(&format!("This deletes {what} for good.\nContinue?"))? {
        true => Ok(()),
        false => Err(Failure::new(format!("this would delete {what} for good; nothing was changed"))
            .help("--yes does that")),
    }
}

/// Shows a text on the terminal, also if standard error goes to a file.
fn prompt(text: &str) {
    let directly = || std::fs::File::options().write(true).open("/dev/tty")?.write_all(text.as_bytes());
    if stderr().is_terminal() || directly().is_err() {
        report(text);
    }
}

/// Fails unless all answers to the questions of a plan let the command go on.
pub(super) fn ask(questions: Vec<Question>, consent: Consent) -> Result<(), Failure> {
    questions.into_iter().try_for_each(|question| match question {
        Question::Danger(danger) => confirm_danger(consent, &danger),
        Question::Consent { question, .. } if consent.yes || agrees(&question)? => Ok(()),
        Question::Consent { otherwise, .. } => Err(otherwise.into()),
    })
}
