//! How clients may retry each gRPC method. Other methods are sent once. A test compares the list with `proto/`.

use self::{
    Idempotency::{Idempotent, NotIdempotent},
    Method::{ClientStream, ServerStream, Unary},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// One request and one response message.
    Unary(Idempotency),
    /// One request message, and a stream of responses. It is retried only until the stream begins.
    ServerStream(Idempotency),
    /// A stream of request messages, which cannot be sent again.
    ClientStream,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Idempotency {
    /// Executing the request twice has the same effect and answer as executing it once.
    Idempotent,
    /// A second execution has a further effect, or is refused because of the first.
    NotIdempotent,
}

const METHODS: &[(&str, Method)] = &[
    ("/wharf.v1.Control/Apply", Unary(Idempotent)),
    ("/wharf.v1.Control/Delete", Unary(NotIdempotent)),
    ("/wharf.v1.Control/ClearNamespace", Unary(Idempotent)),
    ("/wharf.v1.Control/Scale", Unary(Idempotent)),
    ("/wharf.v1.Control/Undo", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Restart", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Instruct", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Pause", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Promote", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Abort", Unary(NotIdempotent)),
    ("/wharf.v1.Control/SetMaintenance", Unary(Idempotent)),
    ("/wharf.v1.Control/ForecastDrain", Unary(Idempotent)),
    ("/wharf.v1.Control/ForecastLoss", Unary(Idempotent)),
    ("/wharf.v1.Control/ListRoutes", Unary(Idempotent)),
    ("/wharf.v1.Control/MeasureRoutes", Unary(Idempotent)),
    ("/wharf.v1.Control/StartRun", Unary(Idempotent)),
    ("/wharf.v1.Control/CancelRun", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Rebalance", Unary(NotIdempotent)),
    ("/wharf.v1.Control/ListNamespaces", Unary(Idempotent)),
    ("/wharf.v1.Control/ListValueSets", Unary(Idempotent)),
    ("/wharf.v1.Control/ReadSecret", Unary(Idempotent)),
    ("/wharf.v1.Control/ChangeNode", Unary(Idempotent)),
    ("/wharf.v1.Control/GetOverview", Unary(Idempotent)),
    ("/wharf.v1.Control/Status", Unary(Idempotent)),
    ("/wharf.v1.Control/Watch", ServerStream(Idempotent)),
    ("/wharf.v1.Control/Logs", ServerStream(Idempotent)),
    ("/wharf.v1.Control/ListImages", Unary(Idempotent)),
    ("/wharf.v1.Control/RemoveImage", Unary(NotIdempotent)),
    ("/wharf.v1.Control/PullImage", Unary(Idempotent)),
    ("/wharf.v1.Control/Measure", Unary(Idempotent)),
    ("/wharf.v1.Control/GetHistory", Unary(Idempotent)),
    ("/wharf.v1.Control/ListVolumes", Unary(Idempotent)),
    ("/wharf.v1.Control/MoveVolume", Unary(NotIdempotent)),
    ("/wharf.v1.Control/ChangeVolume", Unary(NotIdempotent)),
    ("/wharf.v1.Control/RemoveVolume", Unary(NotIdempotent)),
    ("/wharf.v1.Control/BackupVolume", ServerStream(NotIdempotent)),
    ("/wharf.v1.Control/RestoreVolume", ClientStream),
    ("/wharf.v1.Control/GetBackups", Unary(Idempotent)),
    ("/wharf.v1.Control/ChangeBackups", Unary(NotIdempotent)),
    ("/wharf.v1.Control/RestoreBackups", Unary(NotIdempotent)),
    ("/wharf.v1.Control/Exec", ClientStream),
    ("/wharf.v1.Control/LoadImage", ClientStream),
    ("/wharf.v1.Control/GetVersion", Unary(Idempotent)),
    ("/wharf.v1.Control/GetCaller", Unary(Idempotent)),
    ("/wharf.v1.Cluster/GetCluster", Unary(Idempotent)),
    ("/wharf.v1.Cluster/AddMember", Unary(Idempotent)),
    ("/wharf.v1.Cluster/SetMemberPart", Unary(Idempotent)),
    ("/wharf.v1.Cluster/TransferLeader", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/RotateDataKey", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/GetSettings", Unary(Idempotent)),
    ("/wharf.v1.Cluster/ChangeSettings", Unary(Idempotent)),
    ("/wharf.v1.Cluster/GetProxy", Unary(Idempotent)),
    ("/wharf.v1.Cluster/ConfigureProxy", Unary(Idempotent)),
    ("/wharf.v1.Cluster/KeepZone", Unary(Idempotent)),
    ("/wharf.v1.Cluster/GetAuthority", Unary(Idempotent)),
    ("/wharf.v1.Cluster/RotateAuthority", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/AbandonRotation", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/CreateJoinToken", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/ListJoinTokens", Unary(Idempotent)),
    ("/wharf.v1.Cluster/RevokeJoinToken", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/CreateAccessToken", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/ListAccessTokens", Unary(Idempotent)),
    ("/wharf.v1.Cluster/RevokeAccessToken", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/PutRegistryLogin", Unary(Idempotent)),
    ("/wharf.v1.Cluster/ListRegistryLogins", Unary(Idempotent)),
    ("/wharf.v1.Cluster/RemoveRegistryLogin", Unary(NotIdempotent)),
    ("/wharf.v1.Cluster/Backup", ServerStream(Idempotent)),
    ("/wharf.v1.Cluster/ListAudit", Unary(Idempotent)),
    ("/wharf.v1.ImageRegistry/FindPart", Unary(Idempotent)),
    ("/wharf.v1.ImageRegistry/FindBuild", Unary(Idempotent)),
    ("/wharf.v1.ImageRegistry/PushPart", ClientStream),
    ("/wharf.v1.ImageRegistry/PushImage", Unary(Idempotent)),
    ("/wharf.v1.Notifications/PutReceiver", Unary(Idempotent)),
    ("/wharf.v1.Notifications/ListReceivers", Unary(Idempotent)),
    ("/wharf.v1.Notifications/RemoveReceiver", Unary(NotIdempotent)),
    ("/wharf.v1.Notifications/TestReceiver", Unary(NotIdempotent)),
    ("/wharf.v1.Oidc/AddOidcRule", Unary(Idempotent)),
    ("/wharf.v1.Oidc/ListOidcRules", Unary(Idempotent)),
    ("/wharf.v1.Oidc/RemoveOidcRule", Unary(NotIdempotent)),
    ("/wharf.v1.Oidc/GetLocator", Unary(Idempotent)),
    ("/wharf.v1.Login/LogIn", Unary(Idempotent)),
    ("/wharf.v1.Join/Join", Unary(NotIdempotent)),
];

impl Method {
    pub(crate) fn at(path: &str) -> Option<Method> {
        METHODS.iter().find(|(known, _)| *known == path).map(|(_, method)| *method)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use super::*;

    /// The calls of servers and agents, and metrics: a report must name a silent node instead of waiting for it.
    const UNLISTED: [&str; 8] = [
        "Agents/",
        "Copies/",
        "VolumeCopies/",
        "Peers/",
        "Join/Renew",
        "Join/Announce",
        "Join/ExchangeAddresses",
        "Metrics/",
    ];

    /// Returns a line such as `Control/Watch: server stream` for each method in a `.proto` file.
    fn declared(text: &str) -> Vec<String> {
        let (mut service, mut methods) = ("", Vec::new());
        for line in text.lines() {
            let words: Vec<&str> = line.split([' ', '(', ')']).filter(|word| !word.is_empty()).collect();
            match words[..] {
                ["service", name, ..] => service = name,
                ["rpc", name, "stream", ..] => methods.push(format!("{service}/{name}: client stream")),
                ["rpc", name, _, "returns", "stream", ..] => {
                    methods.push(format!("{service}/{name}: server stream"))
                }
                ["rpc", name, ..] => methods.push(format!("{service}/{name}: unary")),
                _ => {}
            }
        }
        methods
    }

    #[test]
    fn lists_exactly_the_methods_of_the_proto_files_with_their_streams() {
        let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../proto/wharf/v1")).unwrap();
        let all = files.flat_map(|file| declared(&fs::read_to_string(file.unwrap().path()).unwrap()));
        let declared: BTreeSet<String> =
            all.filter(|method| !UNLISTED.iter().any(|prefix| method.starts_with(prefix))).collect();
        let line = |(path, method): &(&str, Method)| {
            let streams = match method {
                Unary(_) => "unary",
                ServerStream(_) => "server stream",
                ClientStream => "client stream",
            };
            format!("{}: {streams}", path.strip_prefix("/wharf.v1.").unwrap())
        };
        let listed: BTreeSet<String> = METHODS.iter().map(line).collect();
        let different: Vec<_> = declared.symmetric_difference(&listed).collect();
        assert!(different.is_empty(), "METHODS and the .proto files differ in {different:?}");
    }
}
