//! The results that users get are true, and no older image starts on an upgraded database unasked.

use std::collections::{BTreeMap, BTreeSet};

use agent_core::ContainerId;
use model::{ExitCause, Millis, ReleaseState, ReplicaId, RevisionStatus, Timestamp, verdict::Verdict};
use store::State;

use super::{commit_of, stated_commit, visitors::is_bad};
use crate::{
    behaviour::Behaviour,
    plan::{UserRequest, team},
    world::World,
};

/// The time in which the leader learns of a crash, also across an election or a broken session.
const REPORTED_WITHIN: Millis = Millis::from_secs(8);

#[derive(Debug, Default)]
pub(super) struct Verdicts {
    /// The commits in which nothing is wrong.
    good: BTreeSet<String>,
    /// The crashes of each worker that crashes late. The second one has to fail its release.
    crashes: BTreeMap<ReplicaId, Vec<Timestamp>>,
    /// The releases whose success has been checked.
    checked: BTreeSet<u64>,
    /// The number of the last image that has upgraded the database.
    format: u32,
    /// Users add `--downgrade` to each undo.
    has_undone: bool,
}

impl Verdicts {
    pub(super) fn note(&mut self, request: &UserRequest) {
        match request {
            UserRequest::Release { commit, drafts, .. }
                if drafts.iter().all(|(_, it)| !is_bad(it) && it.behaviour != Behaviour::CrashingLate) =>
            {
                self.good.insert(commit.clone());
            }
            UserRequest::Undo(_) | UserRequest::UndoRelease(_) => self.has_undone = true,
            _ => {}
        }
    }
}

impl World {
    /// Compares the verdict in each status of the leader with the programs of its revision.
    pub(super) fn check_verdicts(&mut self) {
        let Some(view) = self.leading().and_then(|leader| self.servers[leader].published.as_ref()) else {
            return;
        };
        let now = view.clock.cluster_time(self.cx.now);
        let wrong = view.state.services().filter(|service| !service.spec.is_job()).find_map(|service| {
            let (key, to) = (&service.key, service.rollout.to);
            let verdict = view.judge(now).service(service, view.counts(key, now)).verdict;
            let is_wrong = match verdict {
                Verdict::Open => false,
                Verdict::Done | Verdict::AwaitsPromotion => {
                    !Behaviour::of(&view.state.revision(key, to)?.template.main).converges()
                }
                Verdict::Failed(_) => {
                    let has_failed =
                        matches!(view.state.revision(key, to)?.status, RevisionStatus::Failed { .. });
                    has_failed && self.promises.verdicts.good.contains(commit_of(&view.state, key, to))
                }
            };
            is_wrong.then(|| format!("{key}@{to}: {verdict:?}"))
        });
        if let Some(detail) = wrong {
            self.cx.violate("the verdict about a rollout is true", detail);
        }
    }

    pub(crate) fn note_crash(&mut self, node: usize, id: &ContainerId, cause: &ExitCause) {
        let process =
            self.nodes[node].host.processes.get(id).filter(|it| !it.is_ending && !cause.is_success());
        if process.is_some_and(|it| Behaviour::of(&it.template.main) == Behaviour::CrashingLate) {
            self.promises.verdicts.crashes.entry(id.replica).or_default().push(self.cx.now);
        }
    }

    /// Checks the releases that have just succeeded. The first deploy of a service tolerates crashes.
    pub(super) fn check_successes(&mut self, state: &State) {
        for release in state.releases().filter(|it| it.state == ReleaseState::Succeeded) {
            let is_update = self.promises.has_succeeded && release.time_after_promotion.is_none();
            if !self.promises.verdicts.checked.insert(release.number) || !is_update {
                continue;
            }
            let crashes = self.promises.verdicts.crashes.iter();
            let known =
                crashes.filter(|(_, all)| all.get(1).is_some_and(|at| *at + REPORTED_WITHIN < self.cx.now));
            let mut replicas = known.filter_map(|(id, _)| state.replica(*id)).filter(|it| it.fills_slot());
            let commit = stated_commit(release);
            if let Some(own) =
                replicas.find(|it| commit.as_deref() == Some(commit_of(state, &it.service, it.revision)))
            {
                let detail =
                    format!("{}.{}@{} in release {}", own.service, own.slot, own.revision, release.number);
                self.cx.violate("a release does not succeed while its worker crashes", detail);
            }
        }
    }

    pub(crate) fn check_image_of_database(&mut self, node: usize, id: &ContainerId) {
        let process = self.nodes[node].host.processes.get(id).filter(|_| self.plan.is_of_team);
        let Some(main) = process.filter(|it| it.slot.0.name.as_str() == "db").map(|it| &it.template.main)
        else {
            return;
        };
        let image =
            main.image.reference.rsplit(':').next().and_then(|tag| tag.parse().ok()).expect("a number");
        let verdicts = &mut self.promises.verdicts;
        if image < verdicts.format && !verdicts.has_undone {
            let detail = format!("image {image} after {}", verdicts.format);
            self.cx.violate("no older image starts on an upgraded database", detail);
        } else if main.env.contains_key(team::UPGRADES) {
            verdicts.format = image;
        }
    }
}
