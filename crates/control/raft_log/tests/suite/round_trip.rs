//! Property tests: encoded values decode to equal values, and decoding arbitrary bytes never panics.

use std::fmt::Debug;

use model::{Directory, DirectoryUpdate, ReplicaTemplate};
use proptest::{prelude::*, sample::Index};
use prost::Message;
use proto::{DecodeError, codec, directory, v1};
use raft_log::codec::{decode_command, decode_snapshot, encode_command, encode_snapshot};

use crate::strategies::{
    agent_says, assignments, command, directory_news, dispatch, event, node, observed, reached_state,
    replica, revision, service, spec, state, template, volumes::orders, waiting_on,
};

/// Converts a value to bytes and back, which includes the differences that protobuf does not preserve.
fn survives<M, W>(value: M) -> Result<(), TestCaseError>
where
    M: TryFrom<W, Error = DecodeError> + PartialEq + Debug,
    W: for<'a> From<&'a M> + Message + Default,
{
    let bytes = W::from(&value).encode_to_vec();
    let decoded = W::decode(bytes.as_slice()).map_err(DecodeError::from).and_then(M::try_from);
    prop_assert_eq!(decoded, Ok(value));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn specs_survive(spec in spec()) {
        survives::<_, v1::ServiceSpec>(spec)?;
    }

    #[test]
    fn objects_survive(service in service(), revision in revision(), replica in replica(), node in node()) {
        survives::<_, v1::Service>(service)?;
        survives::<_, v1::Revision>(revision)?;
        survives::<_, v1::Replica>(replica)?;
        survives::<_, v1::Node>(node)?;
    }

    #[test]
    fn events_and_observations_survive(event in event(), waiting_on in waiting_on(), observed in observed()) {
        survives::<_, v1::Event>(event)?;
        survives::<_, v1::WaitingOn>(waiting_on)?;
        survives::<_, v1::Observed>(observed)?;
    }

    #[test]
    fn orders_of_leaders_survive(dispatch in dispatch(), orders in orders()) {
        survives::<_, v1::Dispatch>(dispatch)?;
        survives::<_, v1::VolumeOrders>(orders)?;
    }

    #[test]
    fn directories_survive(news in directory_news()) {
        if let DirectoryUpdate::Full { nodes, services, proxies, .. } = &news {
            let remembered = Directory::restored(nodes.clone(), services.clone(), proxies.clone());
            let read = directory::decode_directory(&directory::encode_directory(&remembered));
            prop_assert_eq!(read, Ok(remembered));
        }
        survives::<_, v1::Directory>(news)?;
    }

    #[test]
    fn configurations_of_proxies_survive(config in crate::strategies::proxy_config()) {
        survives::<_, v1::ProxyConfig>(config)?;
    }

    #[test]
    fn agent_messages_survive(message in agent_says()) {
        survives::<_, v1::AgentMessage>(message)?;
    }

    #[test]
    fn commands_survive(command in command()) {
        prop_assert_eq!(decode_command(&encode_command(&command)), Ok(command));
    }

    #[test]
    fn assignments_survive(assignments in assignments()) {
        let bytes = codec::encode_assignments(&assignments);
        prop_assert_eq!(codec::decode_assignments(&bytes), Ok(assignments));
    }

    #[test]
    fn snapshots_survive(state in state()) {
        let bytes = encode_snapshot(&state);
        prop_assert_eq!(decode_snapshot(&bytes), Ok(state));
    }

    /// Compares everything that the state derives from its objects, because restored servers must behave like their
    /// peers.
    #[test]
    fn snapshots_of_reachable_states_survive(state in reached_state()) {
        let bytes = encode_snapshot(&state);
        prop_assert_eq!(decode_snapshot(&bytes), Ok(state));
    }

    /// Otherwise a revision would have another hash after it was stored or sent.
    #[test]
    fn decoded_templates_keep_their_canonical_bytes(template in template()) {
        let bytes = codec::encode_template(&template);
        let read: ReplicaTemplate = v1::ReplicaTemplate::decode(&bytes[1..]).unwrap().try_into().unwrap();
        prop_assert_eq!(codec::encode_template(&read), bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(160))]

    #[test]
    fn truncated_snapshots_are_refused(state in state(), at: Index) {
        let bytes = encode_snapshot(&state);
        prop_assert!(decode_snapshot(&bytes[..at.index(bytes.len())]).is_err());
    }

    #[test]
    fn damaged_bytes_are_refused_or_decode_to_a_valid_value(
        command in command(),
        state in state(),
        assignments in assignments(),
        damage in proptest::collection::vec((any::<Index>(), any::<u8>()), 1..4),
        cut: Index,
    ) {
        let damaged = |mut bytes: Vec<u8>| {
            bytes.truncate(cut.index(bytes.len()) + 1);
            for (at, byte) in &damage {
                let at = at.index(bytes.len());
                bytes[at] = *byte;
            }
            bytes
        };
        if let Ok(command) = decode_command(&damaged(encode_command(&command))) {
            prop_assert_eq!(decode_command(&encode_command(&command)), Ok(command));
        }
        if let Ok(state) = decode_snapshot(&damaged(encode_snapshot(&state))) {
            prop_assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state));
        }
        if let Ok(assignments) = codec::decode_assignments(&damaged(codec::encode_assignments(&assignments))) {
            let bytes = codec::encode_assignments(&assignments);
            prop_assert_eq!(codec::decode_assignments(&bytes), Ok(assignments));
        }
    }

    #[test]
    fn random_bytes_do_not_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        if let Some(format) = bytes.first_mut() {
            *format = codec::FORMAT;
        }
        // Most of the random input is refused, but nothing may panic.
        let _ = decode_command(&bytes);
        let _ = decode_snapshot(&bytes);
        let _ = codec::decode_assignments(&bytes);
    }
}
