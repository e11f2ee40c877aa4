//! Applies declarations, which can be changed copies of the services that run.
//!
//! A copy is of the revision that runs, with its digests and values. Start at [`manifest_of`], then at [`apply`].

use model::{
    Amendment, Declaration, Generation, RevisionNumber, Service, ServiceDeclaration, ServiceKey, Trigger,
    Unplaceable, Version,
};
use proto::{
    reason::reason,
    v1::{self, Reason},
};
use serde::Serialize;

use crate::{connect::Client, error::Error, query, status::decoded};

/// A service as it was read for a change of single fields. The change is refused if another user has changed the service
/// since, or if it was rolled back.
#[derive(Clone, Debug)]
pub struct Expected {
    key: ServiceKey,
    generation: Generation,
    revision: RevisionNumber,
    version: Version,
    /// The images that are resolved again. The others keep their digests.
    pub new_images: Vec<String>,
}

impl From<&Service> for Expected {
    fn from(service: &Service) -> Expected {
        let Service { generation, revision, version, .. } = *service;
        Expected { key: service.key.clone(), generation, revision, version, new_images: Vec::new() }
    }
}

impl Expected {
    /// Whether only the progress of a rollout has changed the service since. Then its new version is expected from now on.
    async fn follow(&mut self, client: &mut Client) -> Result<bool, Error> {
        let now = query::service(client, &self.key).await?.service;
        let is_same = now.generation == self.generation && now.revision == self.revision;
        let has_progressed = is_same && now.version != self.version;
        self.version = now.version;
        Ok(has_progressed)
    }
}

/// Refuses the job of a `wharf run`. Applying its manifest would turn it into a job that stays.
pub fn check_changeable(service: &Service) -> Result<(), Error> {
    if service.spec.mode.as_job().is_some_and(|job| job.trigger == Trigger::Attach) {
        let error =
            Error::new(format!("job {} belongs to a `wharf run`, and cannot be changed", service.key));
        return Err(error.help("end that command, and start it again with other options"));
    }
    Ok(())
}

/// Returns the manifest of a service, as `wharf get services -o yaml` prints it.
pub fn manifest_of(service: &Service) -> Result<ServiceDeclaration, Error> {
    check_changeable(service)?;
    let (noun, key) = (service.spec.mode.noun(), &service.key);
    let error = || Error::new(format!("{noun} {key} cannot be written as a manifest; nothing was changed"));
    match manifest::parse("<service>", &manifest::to_yaml(service, manifest::Form::Short)) {
        Ok(parsed) => parsed.into_services().pop().ok_or_else(error),
        // A rollback keeps the settings outside of the template. They can name a port that only the failed revision has.
        Err(errors) => Err(error()
            .because(&errors.problems()[0].message)
            .help(format!("correct it with `wharf edit {key}`, or apply its manifest"))),
    }
}

/// Sends the declarations with the other fields of `options`. `expected` is the service that they change, if they were
/// made from it.
pub async fn apply(
    client: &mut Client,
    declarations: &mut [Declaration],
    options: &v1::ApplyRequest,
    mut expected: Option<&mut Expected>,
) -> Result<v1::ApplyResponse, Error> {
    loop {
        if let Some(Expected { version, new_images, .. }) = &expected {
            for service in declarations.iter_mut().filter_map(Declaration::as_service_mut) {
                service.expects = Some(*version);
                service.amendment = Some(Amendment { new_images: new_images.iter().cloned().collect() });
            }
        }
        let request = |downgrades| v1::ApplyRequest {
            downgrades,
            dry_run: options.dry_run,
            brief: options.brief,
            assumed_images: options.assumed_images.clone(),
            release: options.release.clone(),
            newest_known_release: options.newest_known_release,
            ..declarations.iter().collect()
        };
        let send = |mut client: Client, downgrades| {
            let request = request(downgrades);
            async move { client.apply(request).await }
        };
        let status = match client.with_consent(send).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        let has_progressed = match &mut expected {
            Some(service) if reason(&status) == Some(Reason::Conflict) => service.follow(client).await?,
            Some(_) | None => false,
        };
        if !has_progressed {
            return Err(status.into());
        }
    }
}

/// Replicas for which the scheduler would find no node.
#[derive(Clone, Debug, Serialize)]
pub struct Unfit {
    pub count: u32,
    pub reason: String,
}

/// Returns the forecast in the answer to a dry run.
pub fn unfit(result: &v1::ApplyResult) -> Result<Vec<Unfit>, Error> {
    let read = |unfit: &v1::UnfitReplicas| {
        let reason = decoded(Unplaceable::try_from(unfit.reason.clone().unwrap_or_default()))?;
        Ok(Unfit { count: unfit.count, reason: reason.to_string() })
    };
    result.unfit.iter().map(read).collect()
}
