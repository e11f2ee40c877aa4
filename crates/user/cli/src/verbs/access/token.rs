//! `wharf token`: manages access tokens for people and CI jobs.

use client::{Client, text::count, views};
use model::{Name, RoleBinding, Roles, Scope};
use proto::v1;
use trust::token::access::AccessTokenText;

use crate::{
    args::{AccessToken, Consent, Global, ListOptions, NewAccess},
    connect,
    exit::{Code, Failure, OrFail as _},
    output::{
        clock::{self, Clock},
        eprint,
        format::List,
        print, say,
    },
    verbs::confirm::{agrees, is_asked},
};

pub async fn run(global: &Global, verb: AccessToken) -> Result<Code, Failure> {
    let connection = &mut connect::connect(global).await?;
    let mut client = connection.cluster();
    match verb {
        AccessToken::Create(new) => create(connection, global, new).await?,
        AccessToken::Ls { list: options } => {
            let answer = client.list_access_tokens(v1::ListAccessTokensRequest {}).await?.into_inner();
            options.print(list(answer.tokens, &options, &Clock::at(clock::now()))?)?;
        }
        AccessToken::Revoke { token, tokens, keep_tokens } => {
            let request = v1::RevokeAccessTokenRequest { token };
            let revoked = client.revoke_access_token(request).await?.into_inner();
            let Some(logins) = revoked.logins else {
                say(format_args!("access token {} revoked", revoked.name));
                return Ok(Code::Done);
            };
            say(format_args!("{} of {} ended", count(logins, "login"), revoked.name));
            say(
                "to prevent new ones, remove the person at the provider. For an admin, also see `wharf cluster token ls`",
            );
            if !revoked.created.is_empty() {
                settle_created(connection, &revoked, (tokens || keep_tokens).then_some(tokens)).await?;
            }
        }
    }
    Ok(Code::Done)
}

/// Revokes or keeps the tokens that a revoked person has created. Without the choice `revokes`, the user is asked.
async fn settle_created(
    client: &mut Client,
    person: &v1::RevokeAccessTokenResponse,
    revokes: Option<bool>,
) -> Result<(), Failure> {
    let created = format!("{} has created these tokens: {}", person.name, person.created.join(", "));
    let revokes = match revokes {
        Some(revokes) => revokes,
        None if is_asked(Consent::default()) => agrees(&format!("{created}\nRevoke them too?"))?,
        None => {
            let help = "they are still valid; repeat this command with --tokens to revoke them, or with --keep-tokens";
            return Err(Failure::new(created).help(help));
        }
    };
    if !revokes {
        say(format_args!("{created}; they stay valid"));
        return Ok(());
    }
    let mut client = client.cluster();
    // Several tokens can have one name.
    for token in client.list_access_tokens(v1::ListAccessTokensRequest {}).await?.into_inner().tokens {
        let token = views::access_token(token)?;
        if person.created.contains(&token.name) && token.created_by.as_ref() == Some(&person.name) {
            client.revoke_access_token(v1::RevokeAccessTokenRequest { token: token.id }).await?;
            say(format_args!("access token {} revoked", token.name));
        }
    }
    Ok(())
}

async fn create(client: &mut Client, global: &Global, new: NewAccess) -> Result<(), Failure> {
    let role: model::AccessRole = new.role.into();
    let scope = match new.namespaces(global.sources) {
        [] => Scope::Everywhere,
        names => Scope::Namespaces(names.iter().cloned().collect()),
    };
    let guest = match &new.ssh_key {
        Some(key) => Some(crate::verbs::administration::hosts::guests::admit(global, key).await?),
        None => None,
    };
    let roles = Roles::from(RoleBinding { role, scope }).with(new.also);
    let (role, namespaces, other_roles) = proto::trust::roles_to_wire(&roles);
    let request = v1::CreateAccessTokenRequest {
        name: new.name.to_string(),
        role,
        namespaces,
        other_roles,
        expires_after_ms: new.expires.map(|after| after.as_millis() as u64),
        addresses: new.addresses,
        ssh_key: guest.as_ref().map(|guest| guest.key.clone()),
    };
    let mut notes = String::new();
    for binding in roles.all() {
        notes += &restriction_note(client, binding).await?;
        notes += match (binding.role, &binding.scope) {
            (model::AccessRole::Deployer, _) => {
                "note: a deployer can become root on the nodes; for a CI job, use `--role ci`\n"
            }
            (model::AccessRole::Ci, Scope::Everywhere) => {
                "note: this token can read the secrets of all namespaces; limit it with --namespace\n"
            }
            _ => "",
        };
    }
    let made = client.cluster().create_access_token(request).await?.into_inner();
    for binding in roles.all() {
        crate::verbs::deploy::previews::warn_of_patterns(client, binding).await;
    }
    eprint(&notes);
    let mut token = AccessTokenText::parse(&made.token).or_fail("the answer of the server is invalid")?;
    token.addresses.splice(..0, guest.into_iter().flat_map(|guest| guest.addresses));
    // The token is the only output, so that scripts can use it.
    print(&format!("{}\n", *token.reveal()))
}

/// Returns the note about the existing services that a new token or rule restricts. Empty if there are none.
pub(super) async fn restriction_note(client: &mut Client, binding: &RoleBinding) -> Result<String, Failure> {
    if binding.role != model::AccessRole::Ci {
        return Ok(String::new());
    }
    let all = client::namespaces::list(client, None).await?.found;
    let names = all.iter().filter(|one| one.services > 0 && one.restricted_by.is_none());
    let names = names.filter_map(|one| Name::new(&one.name).ok()).filter(|name| binding.scope.contains(name));
    let names = names.map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if names.is_empty() {
        return Ok(String::new());
    }
    let when = match binding.scope {
        Scope::Everywhere => "once the role ci acts there",
        Scope::Namespaces(_) => "once a token or login of the role ci exists",
    };
    Ok(format!(
        "note: {when}, all replicas in these namespaces lose access to link-local addresses, also running ones, \
         and `seccomp:unconfined` at their next start: {names}\nhelp: if a service needs the credentials of its cloud host, set `grants: {{ linkLocal: true }}` in \
         its namespace\n"
    ))
}

fn list(tokens: Vec<v1::AccessToken>, options: &ListOptions, clock: &Clock) -> Result<List, Failure> {
    let tokens = tokens.into_iter().map(views::access_token).collect::<Result<_, _>>()?;
    let width = options.output().width();
    let columns = width.columns(&["NAME", "ROLE", "SCOPE", "AGE", "EXPIRES"], &["ID", "CREATED BY"]);
    options.list(tokens, &columns, |token| {
        let each = |cell: fn(&RoleBinding) -> String| {
            Vec::from_iter(token.roles.all.all().iter().map(cell)).join("; ")
        };
        let scope = each(|binding| match &binding.scope {
            Scope::Everywhere => binding.scope.to_string(),
            Scope::Namespaces(namespaces) => namespaces.describe(),
        });
        let (age, expiry) = (clock.age(token.created_at.0), clock.expiry(token.expires_at.map(|at| at.0)));
        width.cells(
            vec![token.name.clone(), each(|binding| binding.role.to_string()), scope, age, expiry],
            || vec![token.id.clone(), token.created_by.clone().unwrap_or_default()],
        )
    })
}

#[cfg(test)]
mod tests {
    use model::Timestamp;
    use proto::v1::AccessRole;
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_tokens_with_role_scope_and_expiry() {
        let ci = v1::AccessToken {
            id: 1,
            name: "ci".to_owned(),
            role: AccessRole::Deployer.into(),
            namespaces: Some(v1::access_token::Namespaces {
                names: vec!["shop".to_owned(), "web".to_owned()],
            }),
            expires_at_unix_ms: Some(1_000),
            ..Default::default()
        };
        let shown = list(vec![ci], &ListOptions::default(), &Clock::utc(Timestamp(2_000))).expect("a list");
        let expected = "\
NAME  ROLE      SCOPE                 AGE  EXPIRES
ci    deployer  namespaces shop, web  2s   1970-01-01 00:00:01+00:00 (expired)
";
        assert_eq!(shown.table.to_string(), expected);
        assert_eq!(shown.json[0]["namespaces"], json!(["shop", "web"]));
    }
}
