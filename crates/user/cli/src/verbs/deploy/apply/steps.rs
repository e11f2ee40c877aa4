//! Executes the steps of a plan, or prints them in a dry run. Start at [`Deploy::plan`] and [`Deploy::run`].

use std::{collections::VecDeque, time::Duration};

use client::{
    Client,
    deploy::{Deployment, Ownership},
};
use compose::{StoredVariables, Translation};
use deploy_planner::{
    Decision, Facts, Input, Local, Options, Release, Step,
    builds::Wanted,
    commits::{Protected, Relation},
};
use model::{Declaration, Digest, Kind, Name, listing::first_few};
use owo_colors::OwoColorize as _;
use proto::v1::Reason;

use super::{commits::Head, edits, execution, facts, new_volumes, print_warnings};
use crate::{
    args::{Atomicity, Consent, Output, Waiting},
    exit::{Code, Failure},
    manifests::stored_variables,
    output::{
        plan::{self, Detail},
        say, shown, warn_of,
    },
    planned,
    verbs::{
        confirm,
        data::image::{
            build::{self, BuildPlan, Request},
            first_push::{self, FirstPush},
        },
        project::{down, first_up, local_images, move_data, up},
    },
    wait::WaitTarget,
};

/// The options of a command that change no decision.
pub struct Manner {
    pub consent: Consent,
    pub application: Option<Name>,
    pub waiting: Waiting,
    pub atomicity: Atomicity,
    /// The format in which the release is printed, if that is one for programs.
    pub output: Output,
    /// `--quiet-build`.
    pub hides_builds: bool,
    /// Whether slow work for later deploys can follow the steps, because the command ends with them.
    pub ends_with_deploy: bool,
    /// Whether the caller listens for signals itself.
    pub handles_signals: bool,
}

impl Default for Manner {
    fn default() -> Manner {
        Manner {
            consent: Consent::default(),
            application: None,
            waiting: Waiting::new(true, Duration::from_secs(15 * 60)),
            atomicity: Atomicity::default(),
            output: Output::default(),
            hides_builds: false,
            ends_with_deploy: false,
            handles_signals: false,
        }
    }
}

pub struct Deploy {
    pub release: Release,
    /// The last lines of the command.
    pub warnings: Vec<String>,
    steps: VecDeque<Step>,
    client: Client,
    is_dry_run: bool,
    manner: Manner,
    ownership: Ownership,
    namespace: Name,
    local: Local,
    head: Option<Head>,
    stored_variables: Vec<StoredVariables>,
    has_pushed: bool,
    first_pushes: Vec<FirstPush>,
    edited: Vec<edits::Place>,
}

impl Deploy {
    /// Collects the facts, prints the messages of the plan, and asks its questions.
    pub async fn plan(
        client: &mut Client,
        input: &Input,
        options: &Options,
        manner: Manner,
    ) -> Result<Deploy, Failure> {
        let facts = facts::collect(client, input, options).await?;
        Deploy::with_facts(client, (input, facts, options), manner)
    }

    pub fn with_facts(
        client: &Client,
        (input, facts, options): (&Input, Facts, &Options),
        manner: Manner,
    ) -> Result<Deploy, Failure> {
        let (Decision { questions, steps, release }, warnings) =
            planned::accept(deploy_planner::plan(input, &facts, options))?;
        if !options.is_dry_run {
            confirm::ask(questions, manner.consent)?;
        }
        let services = release.declared.manifests.services().map(|service| service.key.clone()).collect();
        // The question about it has been answered, or this is a dry run.
        let goes_back = facts.running_commit.as_ref().is_some_and(|it| it.relation == Relation::Descendant);
        let protected = match options.refuse_older {
            true => Protected::Newer,
            false if goes_back => Protected::None,
            false => Protected::Descendants,
        };
        Ok(Deploy {
            ownership: Ownership {
                prune: release.prune,
                application: manner.application.clone(),
                inactive: release.inactive.clone(),
                of_orphans: release.application_of_orphans.clone(),
                origins: release.origins.clone(),
                takes_over: options.take_over,
            },
            head: facts.commit.map(|commit| Head {
                commit,
                folder: input.folder.clone(),
                services,
                protected,
            }),
            release,
            warnings,
            steps: steps.into(),
            client: client.clone(),
            is_dry_run: options.is_dry_run,
            manner,
            namespace: input.namespace.clone(),
            local: facts.local,
            stored_variables: input.stored_variables.clone(),
            has_pushed: false,
            edited: Vec::new(),
            first_pushes: Vec::new(),
        })
    }

    pub async fn run(mut self) -> Result<Code, Failure> {
        let mut code = Code::Done;
        while let Some(step) = self.steps.pop_front() {
            code = code.worse(self.take(step).await?);
            if !code.is_deployed() {
                return Ok(code);
            }
        }
        first_push::run_all(&self.client, self.first_pushes).await;
        if self.is_dry_run {
            say("dry run: nothing was changed".dimmed());
        }
        Ok(code)
    }

    /// Takes the steps that precede the apply, for callers that have one of their own.
    pub async fn prepare(&mut self) -> Result<(), Failure> {
        while let Some(step) = self.steps.pop_front().filter(|step| !matches!(step, Step::Apply)) {
            self.take(step).await?;
        }
        Ok(())
    }

    /// Returns the changes that the apply would make.
    pub async fn preview(&mut self) -> Result<Deployment, Failure> {
        let deployment = self.changes(true).await?;
        if let Some(head) = &self.head {
            head.check(&mut self.client).await?;
        }
        Ok(deployment)
    }

    /// Applies the release without waiting. Returns the targets to wait for.
    pub async fn submit(&mut self) -> Result<Vec<WaitTarget>, Failure> {
        let mut deployment = self.changes(true).await?;
        Ok(execution::show_and_apply(&mut self.client, &mut deployment, None).await?.targets())
    }

    async fn take(&mut self, step: Step) -> Result<Code, Failure> {
        let (client, namespace) = (&mut self.client.clone(), &self.namespace);
        match step {
            Step::Check => self.check().await?,
            Step::PushImages(wanted) => self.push_images(wanted).await?,
            step if self.is_dry_run => self.print(step).await?,
            Step::Import(import) => {
                self.warnings.extend(first_up::offer_import(client, import, self.manner.consent).await?)
            }
            Step::MoveData { moves, users } => move_data::run(client, namespace, &moves, &users).await?,
            Step::Renew(services) => {
                down::delete_with_anonymous_volumes(client, namespace, &services).await?
            }
            Step::Apply => return self.apply().await,
            Step::DeleteOrphans(orphans) => down::delete_services(client, namespace, &orphans).await?,
            Step::CompareImages(names) => local_images::warn_of_others(client, namespace, &names).await?,
            Step::Start { services, awaited } => {
                return up::start_again(client, namespace, (services, awaited), self.manner.waiting.timeout)
                    .await;
            }
        }
        Ok(Code::Done)
    }

    async fn check(&mut self) -> Result<(), Failure> {
        let deployment = self.ask_servers().await?;
        edits::check(&mut self.client, &self.release, &deployment).await?;
        // Another job can have deployed a newer commit during the builds.
        if let Some(head) = self.head.as_ref().filter(|head| head.protected != Protected::None) {
            head.check(&mut self.client).await?;
        }
        Ok(())
    }

    async fn print(&mut self, step: Step) -> Result<(), Failure> {
        match step {
            Step::MoveData { moves, users } => {
                for key in users {
                    say(format_args!(
                        "would delete service {key} with its history, and create it after the move"
                    ));
                }
                moves.iter().for_each(|one| {
                    say(format_args!("would put volume {} into {}", one.from, shown(&one.to)))
                });
            }
            Step::Renew(services) => services.iter().for_each(|key| {
                say(format_args!(
                    "would delete service {key} with its anonymous volumes, and create it again"
                ))
            }),
            Step::Apply => {
                let deployment = self.preview().await?;
                say(plan::describe(&deployment, Detail::Fields).trim_end());
                print_warnings(&deployment)?;
            }
            Step::DeleteOrphans(orphans) => {
                orphans.iter().for_each(|key| say(format_args!("would delete service {key}")))
            }
            Step::Check
            | Step::PushImages(_)
            | Step::Import(_)
            | Step::CompareImages(_)
            | Step::Start { .. } => {}
        }
        Ok(())
    }

    async fn push_images(&mut self, wanted: Wanted) -> Result<(), Failure> {
        let mut builds = BuildPlan::default();
        let has_images = !self.release.declared.unpushed().is_empty();
        if has_images {
            // All refusals come before a build, which can take minutes. The servers give missing images a digest of zeros.
            let planned = self.ask_servers().await?.plan;
            let specs = planned.services.iter().filter_map(|service| service.resolved.as_ref());
            let images = specs.flat_map(|spec| spec.template.images());
            let missing = images.filter(|image| image.digest == Some(Digest::of_hash([0; 32])));
            let missing = missing.map(|image| image.reference.clone()).collect();
            let request = Request {
                wanted,
                is_quiet: self.manner.hides_builds,
                defers_first_pushes: self.manner.ends_with_deploy,
            };
            builds = BuildPlan::of(&mut self.client, &self.release.declared, &missing, request).await?;
        }
        self.warnings.append(&mut builds.warnings);
        if self.is_dry_run {
            builds.assume(&mut self.release.declared);
            return self.settle_owners().await;
        }
        let needs_cleanup = has_images && !self.manner.handles_signals;
        let pushing = async {
            let built =
                builds.execute(&self.client, &mut self.release.declared, &self.release.before).await?;
            self.settle_owners().await?;
            build::push_files(&self.client, &self.namespace, &self.release.declared).await?;
            self.warnings.extend(built.warnings);
            (self.first_pushes, self.has_pushed) = (built.first_pushes, true);
            stored_variables::check_unchanged(&mut self.client, &self.stored_variables).await
        };
        if needs_cleanup { build::interruptible(pushing).await } else { pushing.await }
    }

    async fn settle_owners(&mut self) -> Result<(), Failure> {
        if self.release.clone().give_files(&self.local, |_| true).is_empty() {
            return Ok(());
        }
        let planned = self.ask_servers().await?.plan;
        let has_user =
            |image: &String| planned.services.iter().any(|it| it.result.images_with_user.contains(image));
        planned::tell(self.release.give_files(&self.local, has_user));
        Ok(())
    }

    async fn apply(&mut self) -> Result<Code, Failure> {
        // The warnings are the last lines of the output, and also precede a wait, which may be long or be killed.
        let deployment = self.changes(self.manner.waiting.waits()).await?;
        let options = execution::Options {
            head: self.head.as_ref(),
            waiting: &self.manner.waiting,
            atomicity: self.manner.atomicity,
            output: &self.manner.output,
            only_started: &self.release.only_started,
        };
        let result = execution::execute(&mut self.client, deployment, options).await;
        warn_of(&self.warnings);
        if result.is_ok() {
            execution::warn_of_split_writes(&mut self.client, &self.release.declared.manifests).await;
        }
        if matches!(result, Ok(Code::Done)) && self.manner.waiting.waits() {
            edits::confirm(&mut self.client, &self.edited).await?;
        }
        result
    }

    /// Like [`Deploy::ask_servers`], with the warnings that the answer causes.
    async fn changes(&mut self, with_last_warnings: bool) -> Result<Deployment, Failure> {
        let mut deployment = self.ask_servers().await?;
        self.edited = edits::check(&mut self.client, &self.release, &deployment).await?;
        // The plan of a Compose project names its orphans.
        if self.release.declared.projects.is_empty() {
            let left_out = deployment.left_out(&mut self.client).await?;
            self.warnings.extend((!left_out.is_empty()).then(|| {
                let names = first_few(&left_out, 10);
                format!("these files lack {names} of the same application, which will keep running; --prune deletes what they lack")
            }));
        }
        deployment.warnings = self.warnings.iter().filter(|_| with_last_warnings).cloned().collect();
        deployment.started_later.clone_from(&self.release.started_later);
        Ok(deployment)
    }

    /// Returns the changes that the servers would make for the release.
    async fn ask_servers(&mut self) -> Result<Deployment, Failure> {
        let declared = &self.release.declared;
        let unpushed = if self.has_pushed { Vec::new() } else { declared.unpushed() };
        let answer =
            Deployment::plan(&mut self.client, declared.manifests.clone(), &self.ownership, None, &unpushed)
                .await;
        let planned = answer.map_err(|error| match self.is_dry_run && error.is_denied {
            true => explain_denial(error, &declared.projects),
            false => explain_handover(error, &declared.projects),
        })?;
        let changes = planned.plan.services.iter();
        self.release.check_values(
            changes.clone().filter_map(|it| Some((&it.key, it.before()?.1, &*it.spec()?.template))),
            &planned.plan.changed_values(),
        )?;
        self.release
            .check_ports(|key| changes.clone().any(|it| it.key == *key && it.namespace_rules.is_some()))?;
        self.release.check_resolved(
            changes.filter_map(|it| Some((it.declared.as_ref()?, it.before()?.1, it.resolved.as_ref()?))),
        )?;
        if self.release.keeps_mounts {
            new_volumes::check(&mut self.client, &planned).await?;
        }
        Ok(planned)
    }
}

/// The caller has read the namespace, and a dry run needs a further permission only for secrets.
fn explain_denial(error: client::Error, projects: &[Translation]) -> client::Error {
    match projects.iter().flat_map(|project| &project.objects).any(|object| object.kind() == Kind::Secret) {
        true => error.help(
            "the project has secrets, such as the values of .env, and a viewer may not compare those; \
             `wharf convert` checks the files without a token",
        ),
        false => error,
    }
}

/// A project shares the volumes that several of its services mount. So if one of them blocks a volume, it is to give
/// that volume to another one, which the cluster does not allow while the first exists.
fn explain_handover(failure: client::Error, projects: &[Translation]) -> client::Error {
    let client::Error { reason, holders, .. } = &failure;
    let mut services = projects.iter().flat_map(|it| &it.objects).filter_map(Declaration::as_service);
    match services.find(|service| *reason == Some(Reason::VolumeInUse) && holders.contains(&service.key)) {
        Some(service) => failure.help(format!(
            "to move the volume to another service, run `wharf delete {}`, which keeps the data, and repeat this command",
            service.key
        )),
        None => failure,
    }
}
