//! Lists the firewall chains, including those of other programs.

use super::{
    services,
    table::{Family, header, kind},
    uapi::{attr, msg},
};
use crate::{
    ip::IpVersion,
    netlink::{
        Error, Socket,
        message::{find, read_text, read_u32},
    },
};

/// A chain of any table.
pub(super) struct Chain {
    pub(super) family: u8,
    pub(super) table: String,
    pub(super) name: String,
    /// Hook number and policy of a base chain.
    pub(super) base: Option<(u32, u32)>,
}

pub(super) fn list(socket: &mut Socket, family: Family) -> Result<Vec<Chain>, Error> {
    let step = "list the firewall's chains";
    socket.list(step, kind(msg::GETCHAIN), &header(family), parse_chain)
}

fn parse_chain(body: &[u8]) -> Option<Chain> {
    let attributes = body.get(4..)?;
    let number = |path: &[u16]| find(attributes, path).and_then(read_u32).map(u32::from_be_bytes);
    Some(Chain {
        family: *body.first()?,
        table: read_text(find(attributes, &[attr::CHAIN_TABLE])?),
        name: read_text(find(attributes, &[attr::CHAIN_NAME])?),
        base: number(&[attr::CHAIN_HOOK, attr::HOOK_HOOKNUM])
            .map(|hook| (hook, number(&[attr::CHAIN_POLICY]).unwrap_or(1))),
    })
}

/// Returns the chains of services: those of the tables that packets enter only from other chains.
pub(super) fn of_services(socket: &mut Socket, table: &str) -> Result<Vec<services::Chain>, Error> {
    const VERSIONS: [&[IpVersion]; 2] = [&[IpVersion::V4], &[IpVersion::V6]];
    let chain = |chain: Chain| {
        let versions = VERSIONS.into_iter().find(|versions| versions[0].family() == chain.family)?;
        let is_of_service = chain.table == table && chain.base.is_none();
        is_of_service.then_some(services::Chain { name: chain.name, versions })
    };
    Ok(list(socket, Family::Unspecified)?.into_iter().filter_map(chain).collect())
}
