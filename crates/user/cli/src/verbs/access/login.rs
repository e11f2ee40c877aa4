//! `wharf login` saves a context for a person, or prints the access token of a CI job. `wharf logout` ends a person's login.

use client::{ConnectionTarget, display::utc};
use proto::v1;
use trust::token::login::Locator;

use crate::{
    args::{CLUSTER_VARIABLE, Global, Login, TOKEN_VARIABLE, read_locator},
    connect::{connect, connect_to},
    contexts::{Context, Contexts},
    exit::{Code, Failure},
    login::{self, person::Way},
    output::{print, say, warn_of},
};

pub async fn run(global: &Global, args: Login) -> Result<Code, Failure> {
    if args.cluster.is_none() && Global::has_locator() {
        let (token, _) = login::log_in(&Global::locator()?, global.chosen_namespace()).await?;
        print(&format!("{}\n", *token.reveal()))?;
        return Ok(Code::Done);
    }
    let (name, locator) = destination(global, &args, &Contexts::read()?)?;
    let way = match args {
        Login { device_code: true, .. } => Way::DeviceCode,
        Login { browser: true, .. } => Way::Browser,
        Login { .. } => Way::Automatic,
    };
    let token = login::person::sign_in(&locator, way).await?;
    // Other commands may have changed the file during the sign-in.
    let mut known = Contexts::read()?;
    let mut context = known.contexts.remove(&name).filter(Context::is_login).unwrap_or_default();
    let earlier = context.remote_cluster(&name);
    context.store_login(&token)?;
    let target = ConnectionTarget::Remote(Box::new(context.remote_cluster(&name)?));
    known.contexts.insert(name.clone(), context);
    let is_current = *known.current.get_or_insert_with(|| name.clone()) == name;
    known.write()?;
    // The earlier login has usually expired.
    if let Ok(earlier) = earlier
        && let Ok(client) = connect_to(&ConnectionTarget::Remote(Box::new(earlier))).await
    {
        let _ = client.oidc().sign_out(v1::SignOutRequest {}).await;
    }
    let caller = client::caller::get(&mut connect_to(&target).await?).await?;
    let until = caller.expires_at.map(|at| format!(", until {}", utc(at))).unwrap_or_default();
    say(format_args!("signed in as {}: {}{until}", caller.name, caller.roles));
    match is_current {
        true => say(format_args!("{name} is the current context")),
        false => say(format_args!("switch to this cluster with `wharf context use {name}`")),
    }
    let is_set = |variable: &&str| std::env::var_os(variable).is_some_and(|value| !value.is_empty());
    if let Some(variable) = ["WHARF_SOCKET", TOKEN_VARIABLE, CLUSTER_VARIABLE].into_iter().find(is_set) {
        warn_of(&[format!(
            "{variable} takes precedence over this login; unset it, or pass `--context {name}`"
        )]);
    }
    Ok(Code::Done)
}

/// Returns the name of the context for the login, and its cluster. A login never replaces an access token.
fn destination(global: &Global, args: &Login, known: &Contexts) -> Result<(String, Locator), Failure> {
    let cluster_of = |name: &str| -> Result<Locator, Failure> {
        let remote = known.get(name)?.remote_cluster(name)?;
        Ok(Locator { cluster: remote.token.token.cluster, pin: remote.pin, addresses: remote.addresses })
    };
    let (source, locator) = match args.cluster.as_ref().or(global.context.as_ref()).or(known.current.as_ref())
    {
        Some(text) if !known.contexts.contains_key(text) => {
            let help = "name one of your contexts, or ask an admin for the output of `wharf oidc cluster`";
            (
                None,
                read_locator("the name of the cluster", text.trim()).map_err(|failure| failure.help(help))?,
            )
        }
        Some(name) => (Some(name), cluster_of(name)?),
        None => {
            return Err(Failure::new("no cluster is named, and WHARF_CLUSTER is not set").help(
                "an admin prints its name with `wharf oidc cluster`; pass that as the argument, or in a CI job as \
                 WHARF_CLUSTER",
            ));
        }
    };
    let is_own_login = |name: &&String| {
        known.contexts[*name].is_login()
            && cluster_of(name).is_ok_and(|other| other.cluster == locator.cluster)
    };
    let earlier = source.into_iter().chain(known.contexts.keys()).find(is_own_login);
    let name = args.name.as_ref().map(ToString::to_string).or(earlier.cloned());
    let name = name.unwrap_or_else(|| locator.cluster.to_string());
    if known.contexts.contains_key(&name) && !is_own_login(&&name) {
        let failure =
            Failure::new(format!("the context {name} has an access token, or is for another cluster"));
        return Err(failure.help("choose another --name, or remove it with `wharf context rm`"));
    }
    Ok((name, locator))
}

pub async fn logout(global: &Global) -> Result<Code, Failure> {
    let client = connect(global).await?;
    match client.oidc().sign_out(v1::SignOutRequest {}).await {
        Ok(_) => say("signed out"),
        Err(status) if status.code() == tonic::Code::Unauthenticated => say("the login has ended already"),
        Err(status) => return Err(status.into()),
    }
    Ok(Code::Done)
}
