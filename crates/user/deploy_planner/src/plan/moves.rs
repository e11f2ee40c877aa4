//! `up --move-data`: the volumes go into the project's folders, and their services are created again.

use super::Step;
use crate::{Declared, Facts, Messages, Question, Refusal, order::Keys};

pub(super) fn plan(
    declared: &Declared,
    Facts { moves, deployed, local, .. }: &Facts,
    messages: &mut Messages,
    questions: &mut Vec<Question>,
) -> Result<Option<Step>, Refusal> {
    let services = deployed.services.iter().map(|found| &found.service);
    let users = services.filter(|it| moves.iter().any(|one| it.spec.template.mounts_volume(&one.from.name)));
    let users = Keys::from_iter(users.map(|service| service.key.clone()));
    if let Some(other) = users.iter().find(|user| declared.service(user).is_none()) {
        let message =
            format!("{other} uses the data too, but would not be deployed again; nothing was changed");
        return Err(
            Refusal::new(message).help(format!("select its profile, or run `wharf delete {other}` first"))
        );
    }
    for path in moves.iter().flat_map(|one| &one.edited) {
        messages.warn(format!("the move takes back the local version of {}", local.shown(path)));
    }
    if moves.iter().any(|one| !one.edited.is_empty()) {
        questions.push(Question::Consent {
            question: "Use the files of the volumes instead?".to_owned(),
            otherwise: Refusal::new("local edits are not in the volumes; nothing was changed").help(
                "add --yes, and then copy the edited files back from their earlier place, whose name gets `.before-N`",
            ),
        });
    }
    Ok((!moves.is_empty()).then(|| Step::MoveData { moves: moves.clone(), users }))
}
