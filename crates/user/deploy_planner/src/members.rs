//! Services with `network_mode: service:NAME` are containers of one replica, which start and stop together.

use model::{Name, ServiceSpec};

use crate::{Messages, Refusal};

/// The consequence of a command for the containers that it does not name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// They run afterwards.
    Starts,
    Halts,
}

/// Says if a command reaches containers of a service that it does not name. Refuses to halt the owner of the network.
pub fn check(
    owner: &Name,
    spec: &ServiceSpec,
    named: &[&Name],
    effect: Effect,
    messages: &mut Messages,
) -> Result<(), Refusal> {
    let is_meant = |name: &&Name| *name == owner || spec.is_also_called(name);
    let meant = Vec::from_iter(named.iter().copied().filter(is_meant));
    let Some(first) = meant.first().filter(|_| meant.len() <= spec.template.sidecars.len()) else {
        return Ok(());
    };
    if effect == Effect::Halts && !meant.contains(&owner) {
        return Err(Refusal::new(format!(
            "{first} shares its replica with {owner}, which would be affected too; nothing was changed"
        ))
        .help(format!("name {owner} as well")));
    }
    messages.warn(format!(
        "the command applies to {owner} and to all services in its network, because they are one replica"
    ));
    Ok(())
}
