//! Moves all users of a group of shared volumes to another node.

use model::Mode;
use store::{Observations, VolumeGroup};

use super::{Move, MoveStatus, Planner, Volumes, obstacle, stays_emptier};
use crate::{
    Amount, NodeView,
    elsewhere::{choose, demands},
    rules::{misplaced, serving},
    views::Inputs,
};

impl Planner {
    /// Plans the move of a group whose node violates the rules of a user, or is much fuller than another one.
    pub(super) fn move_group(
        &mut self,
        inputs: &Inputs<'_>,
        observed: &Observations,
        group: &VolumeGroup<'_>,
        volumes: Volumes,
    ) {
        let state = inputs.state;
        let mut transfers = group.volumes.iter().filter_map(|volume| state.volumes().transfer_of(volume));
        let mut known = group.volumes.iter().filter_map(|volume| state.volumes().get(volume));
        if transfers.any(|transfer| !transfer.has_failed()) || known.any(|it| it.is_host_folder()) {
            return;
        }
        let (mut replicas, mut is_misplaced, mut first_obstacle) = (Vec::new(), false, None);
        for user in group.users.iter().filter(|user| user.service.spec.mode == Mode::Replicated) {
            let misplaced = misplaced(state, user.service);
            is_misplaced |= !misplaced.is_empty();
            first_obstacle =
                first_obstacle.or_else(|| obstacle(state, observed, user.service, volumes, &misplaced));
            replicas.extend(serving(state, &user.service.key).filter(|(one, _)| user.has_slot(one.slot)));
        }
        let demands = demands(inputs, group);
        let (Some(&(_, from)), Some(wants)) = (replicas.first(), demands.first().map(|one| one.wants)) else {
            return;
        };
        let full = self.board.node(from).map_or(0, |node| self.fullness(node));
        let disk = self.board.node(from).map(|node| node.disk).unwrap_or_default();
        let evens_load = |node: &NodeView| {
            first_obstacle.is_none()
                && node.disk <= disk
                && wants != Amount::NOTHING
                && stays_emptier(node, wants, full)
        };
        let Ok(to) =
            choose(&mut self.board, &demands, |node| node.id != from && (is_misplaced || evens_load(node)))
        else {
            return;
        };
        if first_obstacle.is_none() {
            self.board.node_mut(to).into_iter().for_each(|node| node.allocated = node.allocated.plus(wants));
            let freed = self.freed.entry(from).or_default();
            *freed = freed.plus(wants);
        }
        let status = first_obstacle.map_or(MoveStatus::Planned, MoveStatus::Blocked);
        self.moves.extend(replicas.into_iter().map(|(replica, from)| Move {
            service: replica.service.clone(),
            slot: replica.slot,
            replica: replica.id,
            from,
            to,
            status,
        }));
    }
}
