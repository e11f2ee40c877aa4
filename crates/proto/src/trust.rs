//! Conversions of the cluster's CA, tokens and registry logins, as stored in the log and in snapshots.

use model::{
    AccessToken, ClusterTrust, HostTrust, JoinToken, NodeId, Pin, RegistryLogin, RemainingUses, RoleBinding,
    Scope, SecretHash, SecretText, Timestamp, TokenId,
};
use prost::bytes::Bytes;
use store::TrustChange;

use crate::{
    error::{DecodeError, Problem, Within},
    field::{self, same_variants},
    table, v1,
};

same_variants! {
    HostRole { Server, Agent }
    AccessRole { Viewer, Ci, Deployer, Admin }
}

table::conversions! {
    ClusterTrust as v1::ClusterTrust {
        bundle: same,
        authority: with(|key| key.0.clone(), |wire| SecretText(wire)),
        next_authority: with(|key| key.as_ref().map(|next| next.0.clone()), |wire| wire.map(SecretText)),
        hosts as beliefs: with(
            |hosts| hosts.iter().map(|(host, belief)| belief_of(*host, *belief)).collect(),
            |wire| wire.into_iter().map(read_belief).collect::<Result<_, DecodeError>>().within("beliefs")?,
        ),
    }
}

/// Converts a host's report during a CA rotation.
pub fn belief_of(host: NodeId, belief: HostTrust) -> v1::Belief {
    let signed_by = belief.signed_by.map(|pin| pin.0.to_vec().into());
    v1::Belief { host: host.0, generation: belief.generation, signed_by }
}

pub fn read_belief(wire: v1::Belief) -> Result<(NodeId, HostTrust), DecodeError> {
    let pin = |bytes: Bytes| bytes.as_ref().try_into().map(Pin).map_err(|_| Problem::Missing);
    let signed_by = wire.signed_by.map(pin).transpose().within("signed_by")?;
    Ok((NodeId(wire.host), HostTrust { generation: wire.generation, signed_by }))
}

table::conversions! {
    JoinToken as v1::JoinToken {
        id: newtype(TokenId),
        secret as secret_hash: with(|hash| hash.0.to_vec().into(), |wire| secret_hash(&wire)?),
        role: value(v1::HostRole),
        expires_at as expires_at_unix_ms: optional_newtype(Timestamp),
        uses as uses_left: with(
            |uses| match *uses {
                RemainingUses::Unlimited => None,
                RemainingUses::Limited(left) => Some(left),
            },
            |wire| wire.map_or(RemainingUses::Unlimited, RemainingUses::Limited),
        ),
    }
}

fn secret_hash(bytes: &[u8]) -> Result<SecretHash, DecodeError> {
    let length = |_| Problem::Length { found: bytes.len(), expected: 32 };
    bytes.try_into().map(SecretHash).map_err(length).within("secret_hash")
}

impl From<&AccessToken> for v1::AccessToken {
    fn from(token: &AccessToken) -> Self {
        v1::AccessToken {
            id: token.id.0,
            secret_hash: token.secret.0.to_vec().into(),
            name: token.name.to_string(),
            role: v1::AccessRole::from(token.binding.role).into(),
            namespaces: namespaces(&token.binding.scope),
            expires_at_unix_ms: token.expires_at.map(|at| at.0),
            created_at_unix_ms: token.created_at.0,
            job: token.job.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<v1::AccessToken> for AccessToken {
    type Error = DecodeError;
    fn try_from(wire: v1::AccessToken) -> Result<Self, DecodeError> {
        Ok(AccessToken {
            id: TokenId(wire.id),
            secret: secret_hash(&wire.secret_hash)?,
            name: field::parsed(&wire.name, "name")?,
            binding: RoleBinding {
                role: field::value::<v1::AccessRole, _>(wire.role, "role")?,
                scope: scope(wire.namespaces).within("namespaces")?,
            },
            expires_at: wire.expires_at_unix_ms.map(Timestamp),
            created_at: Timestamp(wire.created_at_unix_ms),
            job: field::optional(wire.job, "job")?,
        })
    }
}

table::conversions! {
    RegistryLogin as v1::RegistryLogin {
        namespace: parsed,
        registry: same,
        username: same,
        password: with(|password| password.0.clone(), |wire| SecretText(wire)),
    }
}

/// Converts the scope of a token; `None` for all namespaces.
pub fn namespaces(scope: &Scope) -> Option<v1::access_token::Namespaces> {
    match scope {
        Scope::Everywhere => None,
        Scope::Namespaces(namespaces) => Some(v1::access_token::Namespaces { names: namespaces.texts() }),
    }
}

pub fn scope(wire: Option<v1::access_token::Namespaces>) -> Result<Scope, DecodeError> {
    let Some(wire) = wire else { return Ok(Scope::Everywhere) };
    let names = wire.names.iter().map(|name| field::parsed(name, "names"));
    names
        .collect::<Result<Vec<model::NamespacePattern>, _>>()
        .map(FromIterator::from_iter)
        .map(Scope::Namespaces)
}

impl From<&TrustChange> for v1::TrustChange {
    fn from(change: &TrustChange) -> Self {
        use v1::trust_change::{
            Found, Kind, PutAccessToken, PutJoinToken, RemoveAccessToken, RemoveJoinToken,
            RemoveRegistryLogin, Rotate,
        };
        let kind = match change {
            TrustChange::Bootstrap { trust, tokens } => Kind::Found(Found {
                trust: Some(trust.into()),
                tokens: tokens.iter().map(Into::into).collect(),
            }),
            TrustChange::PutJoinToken { token, replaces } => Kind::PutJoinToken(PutJoinToken {
                token: Some(token.into()),
                replaces: replaces.as_ref().map(Into::into),
            }),
            TrustChange::RemoveJoinToken { id } => Kind::RemoveJoinToken(RemoveJoinToken { id: id.0 }),
            TrustChange::PutAccessToken { token } => {
                Kind::PutAccessToken(PutAccessToken { token: Some(token.into()) })
            }
            TrustChange::RemoveAccessToken { id } => Kind::RemoveAccessToken(RemoveAccessToken { id: id.0 }),
            TrustChange::Rotate { trust, replaces } => {
                Kind::Rotate(Rotate { trust: Some(trust.into()), replaces: replaces.clone() })
            }
            TrustChange::ReportHost { host, trust: belief } => Kind::Believe(belief_of(*host, *belief)),
            TrustChange::Restrict { namespace, service } => Kind::Restrict(v1::trust_change::Restrict {
                namespace: namespace.to_string(),
                service: service.as_ref().map(ToString::to_string),
            }),
            TrustChange::Oidc(change) => Kind::Oidc(change.into()),
            TrustChange::PutReceiver { receiver } => Kind::PutReceiver((&**receiver).into()),
            TrustChange::RemoveReceiver { key } => Kind::RemoveReceiver(key.into()),
            TrustChange::PutRegistryLogin { login } => Kind::PutRegistryLogin(login.into()),
            TrustChange::RemoveRegistryLogin { namespace, registry } => {
                let (namespace, registry) = (namespace.to_string(), registry.clone());
                Kind::RemoveRegistryLogin(RemoveRegistryLogin { namespace, registry })
            }
        };
        v1::TrustChange { kind: Some(kind) }
    }
}

impl TryFrom<v1::TrustChange> for TrustChange {
    type Error = DecodeError;
    fn try_from(wire: v1::TrustChange) -> Result<Self, DecodeError> {
        use v1::trust_change::Kind;
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Found(found) => TrustChange::Bootstrap {
                trust: field::required(found.trust, "found.trust")?,
                tokens: field::list(found.tokens, "found.tokens")?,
            },
            Kind::PutJoinToken(put) => TrustChange::PutJoinToken {
                token: field::required(put.token, "put_join_token.token")?,
                replaces: field::optional(put.replaces, "put_join_token.replaces")?,
            },
            Kind::RemoveJoinToken(remove) => TrustChange::RemoveJoinToken { id: TokenId(remove.id) },
            Kind::PutAccessToken(put) => {
                TrustChange::PutAccessToken { token: field::required(put.token, "put_access_token.token")? }
            }
            Kind::RemoveAccessToken(remove) => TrustChange::RemoveAccessToken { id: TokenId(remove.id) },
            Kind::Rotate(rotate) => TrustChange::Rotate {
                trust: field::required(rotate.trust, "rotate.trust")?,
                replaces: rotate.replaces,
            },
            Kind::Believe(belief) => {
                let (host, belief) = read_belief(belief).within("believe")?;
                TrustChange::ReportHost { host, trust: belief }
            }
            Kind::Oidc(change) => TrustChange::Oidc(change.try_into().within("oidc")?),
            Kind::PutReceiver(receiver) => {
                TrustChange::PutReceiver { receiver: Box::new(receiver.try_into().within("put_receiver")?) }
            }
            Kind::RemoveReceiver(key) => {
                TrustChange::RemoveReceiver { key: key.try_into().within("remove_receiver")? }
            }
            Kind::PutRegistryLogin(login) => {
                TrustChange::PutRegistryLogin { login: login.try_into().within("put_registry_login")? }
            }
            Kind::Restrict(wire) => TrustChange::Restrict {
                namespace: field::parsed(&wire.namespace, "restrict.namespace")?,
                service: wire.service.map(|name| field::parsed(&name, "restrict.service")).transpose()?,
            },
            Kind::RemoveRegistryLogin(removed) => TrustChange::RemoveRegistryLogin {
                namespace: field::parsed(&removed.namespace, "remove_registry_login.namespace")?,
                registry: removed.registry,
            },
        })
    }
}
