//! Executes actions only after the save that they depend on.
//!
//! Lists of actions are executed in order, each after its save. If no action in a list waits for its save, the list is
//! executed immediately and its changes are added to a later save, as in the real agent.

use std::collections::VecDeque;

use agent_core::{Action, Change};

use super::Agent;
use crate::{
    bug::Bug,
    world::{SimEvent, World},
};

impl Agent {
    /// Removes the save from a list of actions, if none of them waits for it and no earlier save is pending.
    pub(super) fn defer_save(&mut self, mut actions: VecDeque<Action>) -> VecDeque<Action> {
        let saves = |list: &VecDeque<Action>| matches!(list.front(), Some(Action::Save(_)));
        let holds_up = self.saving.is_some() || self.lists.iter().any(saves);
        let waits = actions.iter().skip(1).any(Action::waits_for_save);
        if saves(&actions)
            && !holds_up
            && !waits
            && let Some(Action::Save(changes)) = actions.pop_front()
        {
            self.deferred.extend(changes);
        }
        actions
    }
}

impl World {
    /// Saves deferred changes after a short time, if no other save has included them.
    pub(crate) fn ledger_is_due(&mut self, node: usize, incarnation: u32) {
        let is_due = |agent: &mut Agent| agent.saving.is_none() && !agent.deferred.is_empty();
        if self.nodes[node].agent_of(incarnation).is_some_and(is_due) {
            self.save(node);
        }
    }

    /// Executes actions until one has to wait for a save.
    pub(super) fn execute_actions(&mut self, node: usize) {
        let acts_before_save = self.cx.has(Bug::ActBeforeSave);
        loop {
            let Some(agent) = self.nodes[node].agent.as_mut() else { return };
            let is_save = match agent.lists.front().map(VecDeque::front) {
                _ if agent.saving.is_some() => return,
                None => return,
                Some(None) => {
                    agent.lists.pop_front();
                    continue;
                }
                Some(Some(first)) => matches!(first, Action::Save(_)),
            };
            if !self.nodes[node].may_execute_action() {
                return self.agent_crashes(node);
            }
            if is_save && !acts_before_save {
                return self.save(node);
            }
            let Some(agent) = self.nodes[node].agent.as_mut() else { return };
            match agent.lists.front_mut().and_then(VecDeque::pop_front) {
                Some(Action::Save(changes)) => self.begin_save(node, changes),
                Some(action) => self.carry_out(node, action),
                None => {}
            }
        }
    }

    /// Saves the changes of all waiting lists together. Later changes of a replica replace earlier ones.
    fn save(&mut self, node: usize) {
        let Some(agent) = self.nodes[node].agent.as_mut() else { return };
        agent.saving = Some(agent.lists.len());
        let saves = agent.lists.iter().filter_map(|list| match list.front() {
            Some(Action::Save(changes)) => Some(changes.clone()),
            Some(_) | None => None,
        });
        let mut changes = std::mem::take(&mut agent.deferred);
        changes.extend(saves.flatten());
        self.begin_save(node, changes);
    }

    pub(super) fn begin_save(&mut self, node: usize, changes: Vec<Change>) {
        let incarnation = self.nodes[node].incarnation;
        let now = self.cx.now;
        let disks_are_slow = self.servers.iter().any(|server| server.slow_until > now);
        let slow = disks_are_slow || self.cx.has(Bug::ActBeforeSave);
        self.nodes[node].ledger.begin(changes);
        let (low, high) = if slow { (50, 600) } else { (1, 20) };
        self.cx.after_between(low, high, SimEvent::LedgerSaved { node, incarnation });
    }

    pub(crate) fn ledger_saved(&mut self, node: usize, incarnation: u32) {
        if self.nodes[node].agent_of(incarnation).is_none() {
            return;
        }
        self.nodes[node].ledger.commit();
        let Some(agent) = self.nodes[node].agent_of(incarnation) else { return };
        let saved = agent.saving.take().unwrap_or_default();
        for list in agent.lists.iter_mut().take(saved) {
            if matches!(list.front(), Some(Action::Save(_))) {
                list.pop_front();
            }
        }
        self.execute_actions(node);
        self.end_if_closed(node);
    }
}
