//! Join tokens, with which hosts join a cluster.

use std::fmt;

use model::{ClusterId, HostRole, JoinToken, RemainingUses, Timestamp, TokenId};
use zeroize::Zeroizing;

use super::{Token, TokenTextError, pasted};
use crate::{certificate::Pin, random::RandomError, validity::ApproxDuration};

/// A join token with its secret, as the joining host has it.
#[derive(Clone)]
pub struct JoinTokenText {
    pub role: HostRole,
    pub token: Token,
}

/// Reasons why a join token is refused. Only the bearer of its secret learns whether a token with this id exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedeemError {
    #[error("the cluster does not know this join token: it was rotated or revoked; ask for a new one")]
    Unknown,
    #[error(
        "this join token allows joining as {allows}, not as {asked}; ask for a token for the role {asked}"
    )]
    OtherRole { allows: HostRole, asked: HostRole },
    #[error("this join token expired {} ago; ask for a new one", ApproxDuration(.now.since(*.at)))]
    Expired { at: Timestamp, now: Timestamp },
    #[error("this join token is used up: as many hosts as it allows have joined; ask for a new one")]
    UsedUp,
}

/// Creates a join token. Returns the text for the joining host and the record for the cluster.
pub fn make(
    cluster: ClusterId,
    pin: Pin,
    role: HostRole,
    expires_at: Option<Timestamp>,
    uses: RemainingUses,
) -> Result<(JoinTokenText, JoinToken), RandomError> {
    let token = Token::generate(cluster, pin)?;
    let record = JoinToken { id: token.id, secret: token.hash(), role, expires_at, uses };
    Ok((JoinTokenText { role, token }, record))
}

/// Returns the record after one more use for joining as `asked`. `record` is the cluster's record with the token's id.
///
/// This function is pure. The caller must store the result only if the record has not changed meanwhile, because two
/// hosts may use a token at the same time.
pub fn redeem(
    record: Option<&JoinToken>,
    presented: &JoinTokenText,
    asked: HostRole,
    now: Timestamp,
) -> Result<JoinToken, RedeemError> {
    let known = record.filter(|record| presented.token.has_secret_of(record.id, &record.secret));
    let record = known.ok_or(RedeemError::Unknown)?;
    if record.role != asked {
        return Err(RedeemError::OtherRole { allows: record.role, asked });
    }
    if let Some(at) = record.expires_at
        && now >= at
    {
        return Err(RedeemError::Expired { at, now });
    }
    let uses = match record.uses {
        RemainingUses::Unlimited => RemainingUses::Unlimited,
        RemainingUses::Limited(0) => return Err(RedeemError::UsedUp),
        RemainingUses::Limited(left) => RemainingUses::Limited(left - 1),
    };
    Ok(JoinToken { uses, ..record.clone() })
}

const KIND: &str = "a join";
const MADE_BY: &str = "wharf cluster token create";
const PREFIX: &str = "wharf_join_";

const fn prefix(role: HostRole) -> &'static str {
    match role {
        HostRole::Server => "wharf_join_server_",
        HostRole::Agent => "wharf_join_agent_",
    }
}

impl JoinTokenText {
    pub fn id(&self) -> TokenId {
        self.token.id
    }

    /// The whole token, including its secret.
    pub fn reveal(&self) -> Zeroizing<String> {
        self.token.write(prefix(self.role), None)
    }

    /// Parses a token. Ignores what copying and pasting adds, such as line breaks and quotes.
    pub fn parse(text: &str) -> Result<JoinTokenText, TokenTextError> {
        let text = &*pasted(text);
        if !text.starts_with(PREFIX) {
            return Err(TokenTextError::Other { expected: KIND, prefix: PREFIX, made_by: MADE_BY });
        }
        let roles = [HostRole::Server, HostRole::Agent];
        let role = roles.into_iter().find(|role| text.starts_with(prefix(*role)));
        let role = role.ok_or(TokenTextError::Mistyped)?;
        match Token::read(text, prefix(role))? {
            (token, None) => Ok(JoinTokenText { role, token }),
            (_, Some(_)) => Err(TokenTextError::Mistyped),
        }
    }
}

impl fmt::Debug for JoinTokenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.role, self.token)
    }
}
