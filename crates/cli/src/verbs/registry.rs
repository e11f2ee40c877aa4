//! `wharf registry`: manages the credentials with which nodes pull images.

use client::views;
use proto::v1;
use zeroize::Zeroizing;

use crate::{
    args::{Global, Registry, RegistryLogin},
    connect,
    credentials::{
        docker_logins::{self, Login},
        hidden_input,
    },
    exit::{Code, Failure, OrFail as _},
    output::say,
};

pub async fn run(global: &Global, verb: Registry) -> Result<Code, Failure> {
    let namespace = global.namespace.to_string();
    match verb {
        Registry::Login(login) => {
            let Login { username, password } = credentials(&login)?;
            let registry = login.registry;
            let login = v1::RegistryLogin { namespace, registry, username, password: password.to_string() };
            let request = v1::PutRegistryLoginRequest { login: Some(login) };
            let stored =
                connect::connect(global).await?.cluster().put_registry_login(request).await?.into_inner();
            say(format_args!(
                "stored the credentials for {} in namespace {}",
                stored.registry, global.namespace
            ));
        }
        Registry::Logout { registry } => {
            let request = v1::RemoveRegistryLoginRequest { namespace, registry: registry.clone() };
            connect::connect(global).await?.cluster().remove_registry_login(request).await?;
            say(format_args!("removed the credentials for {registry} in namespace {}", global.namespace));
        }
        Registry::Ls { list: options } => {
            let request = v1::ListRegistryLoginsRequest { namespace };
            let answer = connect::connect(global).await?.cluster().list_registry_logins(request).await?;
            let logins = answer.into_inner().logins.into_iter().map(views::registry_login).collect();
            let row = |login: &views::RegistryLogin| vec![login.registry.clone(), login.username.clone()];
            options.print(options.list(logins, &["REGISTRY", "USER"], row)?)?;
        }
    }
    Ok(Code::Done)
}

fn credentials(login: &RegistryLogin) -> Result<Login, Failure> {
    if let Some(username) = &login.username {
        return Ok(Login { username: username.clone(), password: read_password()? });
    }
    let none = || {
        let failure = Failure::new(format!("Docker and Podman have no credentials for {}", login.registry));
        failure.help("use --username, and pass the password on standard input")
    };
    docker_logins::find(&login.registry)?.ok_or_else(none)
}

/// Reads the first line of standard input. On a terminal, the input is not echoed.
fn read_password() -> Result<Zeroizing<String>, Failure> {
    let read = hidden_input::read_line("password: ");
    let password = read.or_fail("the password cannot be read")?;
    if password.is_empty() {
        let failure = Failure::new("standard input contains no password");
        return Err(failure.help("for example: printf %s \"$PASSWORD\" | wharf registry login ..."));
    }
    Ok(password)
}
