//! The addresses at which users reach the servers, for new tokens and for [`proto::SERVERS_HEADER`].

use manager::View;
use model::{Member, MemberPart, Name};
use store::State;
use tonic::codegen::http::HeaderValue;

/// Returns each host and port with the name of its server, the main addresses first.
pub(crate) fn direct(state: &State) -> impl Iterator<Item = (&Name, &str)> {
    let main = servers(state).map(|server| (&server.name, server.address.as_str()));
    let others =
        servers(state).flat_map(|server| server.other_addresses.iter().map(|it| (&server.name, it.as_str())));
    main.chain(others)
}

/// Returns the SSH address of a server, which is that of the node with its name.
pub(super) fn ssh_address<'a>(state: &'a State, server: &Member) -> Option<&'a str> {
    state.nodes().find(|node| node.info.name == server.name)?.ssh_address.as_deref()
}

/// `None` without a leader, because the state may then be outdated.
pub(super) fn header(View { state, leader, .. }: &View) -> Option<HeaderValue> {
    leader.as_ref()?;
    let through_ssh = servers(state).filter_map(|server| Some((&server.name, ssh_address(state, server)?)));
    let entries = through_ssh.chain(direct(state)).map(|(name, address)| format!("{name}={address}"));
    HeaderValue::from_bytes(Vec::from_iter(entries).join(",").as_bytes()).ok()
}

fn servers(state: &State) -> impl Iterator<Item = &Member> {
    state.members().map(|member| &**member).filter(|member| member.part != MemberPart::Removed)
}
