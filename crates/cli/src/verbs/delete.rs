//! `wharf delete`: deletes services, configs, secrets and namespaces, and by default waits until the services are gone.

mod only_copies;

use std::collections::BTreeSet;

use client::{
    Client, namespaces,
    query::{self, StatusQuery},
    value_sets,
};
use manifest::Manifests;
use model::{Name, ServiceKey, ValueSetKey};
use proto::v1;

use crate::{
    args::{
        self, Global, leading_kind,
        target::{ObjectTarget, Target},
        with_kind,
    },
    connect::connect,
    exit::{Code, Failure},
    lookup::{self, Named},
    manifests::{self, subfolders},
    output::say,
    wait::{self, WaitTarget},
};

pub async fn run(global: &Global, args: args::Delete) -> Result<Code, Failure> {
    let files = subfolders::expand(args.files.clone(), args.subfolders)?;
    let manifests = manifests::read_for_deletion(global, &files, &args.variables)?;
    let words = args.names()?;
    let names = with_kind(words).iter().map(|name| name.parse()).collect::<Result<Vec<_>, String>>();
    let names = names.map_err(Failure::new)?;
    for name in &names {
        if let ObjectTarget::Service(target) = name {
            service(global, target)?;
        }
    }
    let client = &mut connect(global).await?;
    refuse_ambiguous_kind(client, global, words).await?;
    let mut objects = objects(client, global, names, manifests).await?;
    if !args.selector.labels.is_empty() {
        let answer = query::status(client, StatusQuery::namespace(&global.namespace)).await?;
        let labelled = answer.services.into_iter().map(|found| found.service);
        let labelled = labelled.filter(|service| args.selector.matches(&service.labels));
        objects.services.extend(labelled.map(|service| service.key));
    }
    if args.ignore_not_found {
        objects.retain_existing(client).await?;
    }
    let Objects { services, value_sets, namespaces, kept } = objects;
    if services.is_empty() && value_sets.is_empty() && namespaces.is_empty() {
        kept.iter().for_each(say);
        say("there is nothing to delete");
        return Ok(Code::Done);
    }
    let request = v1::DeleteRequest {
        services: services.iter().map(v1::ServiceKey::from).collect(),
        value_sets: value_sets.iter().map(v1::ValueSetKey::from).collect(),
        namespaces: namespaces.iter().map(Name::to_string).collect(),
    };
    if let Err(status) = client.delete(request).await {
        return Err(query::explain_refusal(client, &services, status).await.into());
    }
    value_sets.iter().for_each(|set| say(format_args!("{set} deleted")));
    kept.iter().for_each(say);
    namespaces.iter().for_each(|name| say(format_args!("namespace {name} deleted")));
    if !args.waits() {
        for key in &services {
            say(format_args!("service {key} is being deleted"));
        }
        return Ok(Code::Done);
    }
    let targets = services.into_iter().map(|service| WaitTarget::Gone { service }).collect();
    wait::interruptible(client, targets, args.timeout).await
}

/// The objects to delete, without duplicates, in the order in which they were named.
struct Objects {
    services: Vec<ServiceKey>,
    value_sets: Vec<ValueSetKey>,
    namespaces: Vec<Name>,
    /// The configs and secrets of the manifests that remain.
    kept: Vec<only_copies::Kept>,
}

impl Objects {
    async fn retain_existing(&mut self, client: &mut Client) -> Result<(), Failure> {
        if !self.services.is_empty() {
            let answer = query::status(client, StatusQuery::named(&self.services)).await?;
            self.services.retain(|key| answer.service(key).is_some());
        }
        for key in std::mem::take(&mut self.value_sets) {
            if value_sets::find(client, &key).await?.is_some() {
                self.value_sets.push(key);
            }
        }
        for name in std::mem::take(&mut self.namespaces) {
            let known = namespaces::list(client, Some(&name)).await?.found;
            if known.iter().any(|known| known.declared.is_some()) {
                self.namespaces.push(name);
            }
        }
        Ok(())
    }
}

/// Refuses `delete deploy web` if there is a service `deploy`: it is unclear whether that one is to be deleted as well.
async fn refuse_ambiguous_kind(
    client: &mut Client,
    global: &Global,
    words: &[String],
) -> Result<(), Failure> {
    if leading_kind(words).is_none() {
        return Ok(());
    }
    let (word, others) = (&words[0], words[1..].join(" "));
    let named: Target = word.parse().map_err(Failure::new)?;
    let answer = query::status(client, StatusQuery::named([&named.key(&global.namespace)])).await?;
    match answer.services.is_empty() {
        true => Ok(()),
        false => {
            let failure = Failure::new(format!("{word} is a kind of object, and also the name of a service"));
            Err(failure.help(format!(
                "to delete the service {word}, use service/{word}; otherwise `wharf delete {others}`"
            )))
        }
    }
}

async fn objects(
    client: &mut Client,
    global: &Global,
    names: Vec<ObjectTarget>,
    manifests: Manifests,
) -> Result<Objects, Failure> {
    let (mut services, mut value_sets, mut namespaces) = (Vec::new(), Vec::new(), Vec::new());
    for name in names {
        match name {
            ObjectTarget::Service(mut target) => {
                lookup::settle(client, [&mut target]).await;
                services.push(service(global, &target)?);
            }
            ObjectTarget::Namespace(target) => {
                match lookup::is_service(client, &global.namespace, &target.service).await? {
                    true => services.push(service(global, &target.service)?),
                    false => namespaces.push(target.name),
                }
            }
            ObjectTarget::ValueSet(target) => {
                match lookup::resolve(client, &global.namespace, &target).await? {
                    Named::ValueSet(_) => value_sets.push(target.key(&global.namespace)),
                    Named::Service(target) => services.push(service(global, &target)?),
                }
            }
        }
    }
    services.extend(manifests.services.into_iter().map(|manifest| manifest.key));
    let mut kept = Vec::new();
    for manifest in manifests.value_sets {
        // A set that the command line names is deleted in any case.
        if !value_sets.contains(&manifest.key) {
            match only_copies::kept(client, &manifest).await? {
                Some(set) => kept.push(set),
                None => value_sets.push(manifest.key),
            }
        }
    }
    namespaces.extend(manifests.namespaces.into_iter().map(|manifest| manifest.name));
    let (mut seen, mut seen_sets, mut seen_names) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    services.retain(|key| seen.insert(key.clone()));
    value_sets.retain(|key| seen_sets.insert(key.clone()));
    namespaces.retain(|name| seen_names.insert(name.clone()));
    Ok(Objects { services, value_sets, namespaces, kept })
}

fn service(global: &Global, target: &Target) -> Result<ServiceKey, Failure> {
    if target.slot.is_none() {
        return Ok(target.key(&global.namespace));
    }
    let name = &target.service;
    let help = format!(
        "replace all replicas with `wharf restart {name}`, or change their number with `wharf scale {name} N`"
    );
    let message = "a single replica cannot be deleted, because the service would replace it";
    Err(Failure::new(message).help(help))
}
