//! Arguments of the commands that change services.

use std::{path::PathBuf, time::Duration};

use clap::{Args as ClapArgs, Subcommand, ValueEnum as _};
use client::Consistency;
use model::{Atomic, Millis, Name};

use super::{
    ComposeOptions, Kind, ListOptions, OneService, OptionalService, Output, OutputFormat, Pull, Selector,
    SeveralServices, Stale,
    kind::{leading_kind, with_kind},
    value::read_duration,
};
use crate::{
    args::{
        completion,
        target::{Target, read_name, read_service},
    },
    exit::Failure,
};

/// Whether a command ends with its result, as it does by default.
#[derive(Clone, Copy, Debug, Default, ClapArgs)]
pub struct Ending {
    /// Return at once, without the result
    #[arg(long, overrides_with = "wait")]
    no_wait: bool,
    /// Wait for the result, which is the exit code (default)
    #[arg(long, overrides_with = "no_wait")]
    wait: bool,
}

impl Ending {
    pub fn waits(self) -> bool {
        !self.no_wait
    }

    /// Whether the command line has one of the options.
    pub fn is_stated(self) -> bool {
        self.wait || self.no_wait
    }
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Waiting {
    #[command(flatten)]
    pub ending: Ending,
    /// Stop waiting after this time (exit code 5); the change continues, unless it is --atomic
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = read_duration)]
    pub timeout: Duration,
}

impl Waiting {
    pub fn new(waits: bool, timeout: Duration) -> Waiting {
        Waiting { ending: Ending { no_wait: !waits, wait: false }, timeout }
    }

    pub fn waits(&self) -> bool {
        self.ending.waits()
    }
}

/// Which failures take back a whole deploy. By default, those of an update do.
#[derive(Clone, Copy, Debug, Default, ClapArgs)]
pub struct Atomicity {
    /// Also take back a failed first deploy, one that misses the timeout, and services with `onFailure: pause` or `continue`
    #[arg(long, overrides_with = "no_atomic")]
    pub atomic: bool,
    /// If a service fails, leave the other changes in place
    #[arg(long, overrides_with = "atomic")]
    pub no_atomic: bool,
}

impl Atomicity {
    /// Returns [`model::Atomic::timeout`] for a command with this timeout. `None` if nothing is to be taken back.
    pub fn timeout(self, of_command: Duration) -> Option<Millis> {
        (!self.no_atomic).then(|| if self.atomic { of_command.into() } else { Atomic::NO_TIMEOUT })
    }
}

#[derive(Clone, Debug, Default, ClapArgs)]
pub struct Downgrade {
    /// Start older images on databases that newer ones have changed: for failed services, and for those that you name
    #[arg(long, value_name = "SERVICE,...", require_equals = true, num_args = 0.., value_delimiter = ',')]
    pub downgrade: Option<Vec<String>>,
}

/// Values for the variables in manifests and Compose files.
#[derive(Clone, Debug, Default, ClapArgs)]
pub struct Variables {
    /// Value of a variable of the manifests or Compose files, instead of the one in the environment (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = read_variable)]
    pub set: Vec<(String, String)>,
    #[command(flatten)]
    pub compose: ComposeOptions,
}

/// Whether folders are searched completely.
#[derive(Clone, Copy, Debug, Default, ClapArgs)]
pub struct Subfolders {
    /// Also read the manifests in subfolders
    #[arg(short = 'R', long)]
    pub recursive: bool,
}

/// Images that replace those in the manifests.
#[derive(Clone, Debug, Default, ClapArgs)]
pub struct Images {
    /// Use this image for the main container of a service, and for its other containers with the same image (repeatable)
    #[arg(long = "image", value_name = "SERVICE=IMAGE", value_parser = read_image)]
    pub images: Vec<(Target, String)>,
}

fn read_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as TAG=1.2")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn read_image(text: &str) -> Result<(Target, String), String> {
    let (service, image) = text.split_once('=').ok_or("expected SERVICE=IMAGE, such as web=shop/web:1.2")?;
    manifest::check_image(image)?;
    Ok((read_service(service)?, image.to_owned()))
}

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = super::choices::deploy("Examples:
  wharf apply -f web.yaml               deploy and wait for the result of the rollout
  wharf apply -f compose.yaml           build and deploy a Compose project
  wharf apply -f manifests/ --dry-run   show what the manifests of a folder would change
  wharf apply -f manifests/ --prune     also delete what was removed from the folder
  wharf apply -f web.yaml --image web=shop/web:$TAG
  generate | wharf apply -f -           read manifests from standard input

Exit codes:
  0  success                            4  rollout failed and paused
  1  usage, refusal or connection       5  timeout
  2  invalid manifest                   6  no node can run a replica
  3  rolled back                        7  superseded by another change
 10  rollout awaits promotion          11  deployed, but a route does not work
Ctrl-C stops waiting (exit code 130); the rollout continues."))]
pub struct Apply {
    #[command(flatten)]
    pub manifests: ManifestFiles,
    /// Print what would change, without changing it
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub atomicity: Atomicity,
    #[command(flatten)]
    pub downgrade: Downgrade,
    /// Deploy nothing if a newer Git commit is deployed (exit code 7)
    #[arg(long)]
    pub refuse_older: bool,
    #[command(flatten)]
    pub result: ReleaseOutput,
    #[command(flatten)]
    pub waiting: Waiting,
    #[command(flatten)]
    pub consent: crate::args::Consent,
}

#[derive(Clone, Debug, Default, ClapArgs)]
pub struct ReleaseOutput {
    /// Print the release with the result of each service: json, yaml or jsonpath=TEMPLATE. Progress goes to standard error
    #[arg(short, long, value_name = "FORMAT", value_parser = read_data_format)]
    output: Option<Output>,
}

fn read_data_format(text: &str) -> Result<Output, String> {
    let known = Output::read(text).transpose()?.filter(Output::is_data);
    known.ok_or_else(|| "use json, yaml or jsonpath=TEMPLATE".to_owned())
}

impl ReleaseOutput {
    /// Returns the format, and keeps progress away from standard output if that is one for programs.
    pub fn reserve(&self, is_dry_run: bool) -> Result<Output, Failure> {
        let Some(output) = self.output.clone() else { return Ok(Output::Table) };
        if is_dry_run {
            return Err(Failure::new("a dry run makes no release that --output could print")
                .help("`wharf diff -f FILE -o json` prints the changes"));
        }
        crate::output::reserve_stdout();
        Ok(output)
    }
}

#[derive(Clone, Debug, ClapArgs)]
pub struct ManifestFiles {
    /// Manifests or Compose files: files, folders, or - for standard input
    #[arg(short, long = "file", alias = "filename", value_name = "FILE", required = true, num_args = 1..)]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub subfolders: Subfolders,
    #[command(flatten)]
    pub variables: Variables,
    #[command(flatten)]
    pub images: Images,
    /// Do not build the images of Compose files, and use those that were pushed before
    #[arg(long)]
    pub no_build: bool,
    /// Accept changed mounts, even if a service loses access to its present volume or files
    #[arg(long)]
    pub change_mounts: bool,
    /// Deploy even if the namespace seems to belong to another Compose project, and take over its services and volumes
    #[arg(long)]
    pub take_over: bool,
    /// always: look up the tags of all images again, whatever their `imagePolicy` or `pull_policy` is
    #[arg(long, value_name = "WHEN", default_value = "policy")]
    pub pull: Pull,
    /// Also delete the objects of this application that the manifests no longer contain, but no volumes
    #[arg(long)]
    pub prune: bool,
    /// Application that the objects belong to from now on (default: that of the services that already exist)
    #[arg(long, value_name = "NAME", value_parser = read_name)]
    pub application: Option<Name>,
}

#[derive(Clone, Debug, ClapArgs)]
pub struct Diff {
    #[command(flatten)]
    pub manifests: ManifestFiles,
    /// Exit with code 8 if there are differences, instead of 0
    #[arg(long)]
    pub exit_code: bool,
    #[command(flatten)]
    pub format: OutputFormat,
}

#[derive(Clone, Debug, Default, ClapArgs)]
#[command(mut_arg("labels", |labels| labels.conflicts_with(clap::builder::Resettable::Reset)))]
pub struct Delete {
    /// Services and jobs to delete, or config/NAME, secret/NAME and namespace/NAME
    #[arg(value_name = "SERVICE", required_unless_present_any = ["files", "labels", "all"], add = completion::objects())]
    names: Vec<String>,
    #[command(flatten)]
    pub selector: Selector,
    /// Delete the objects in these manifests or Compose files. Volumes stay, and so do values that exist only in the cluster
    #[arg(short, long = "file", alias = "filename", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub subfolders: Subfolders,
    #[command(flatten)]
    pub variables: Variables,
    /// Delete the named namespaces with everything in them, including secrets and images
    #[arg(long, conflicts_with_all = ["files", "labels"])]
    pub all: bool,
    /// With --all: confirm that volumes are deleted with their data. Previews need no confirmation
    #[arg(long, requires = "all")]
    pub volumes: bool,
    /// With --all: only show what would be deleted
    #[arg(long, requires = "all")]
    pub dry_run: bool,
    /// Do not fail if an object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
    #[command(flatten)]
    ending: Ending,
    /// Stop waiting after this time (exit code 5); the deletion continues
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = read_duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub consent: crate::args::Consent,
}

impl Delete {
    const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

    /// Returns the options for deleting those objects of some manifests that exist.
    pub fn of_existing(timeout: Duration) -> Delete {
        Delete { ignore_not_found: true, timeout, ..Delete::default() }
    }

    pub fn waits(&self) -> bool {
        self.ending.waits()
    }

    /// The kind in front of the names or labels, as in `delete job backup`.
    pub fn kind(&self) -> Option<Kind> {
        match self.selector.labels.is_empty() {
            true => leading_kind(&self.names),
            false => Kind::from_str(self.names.first()?, false).ok(),
        }
    }

    /// The names of the objects. With labels there can only be their kind, as in `delete deployments -l app=shop`.
    pub fn names(&self) -> Result<&[String], Failure> {
        if self.selector.labels.is_empty() {
            return Ok(&self.names);
        }
        match self.names.as_slice() {
            [] => Ok(&[]),
            [word] if matches!(Kind::from_str(word, false), Ok(Kind::Services | Kind::Jobs)) => Ok(&[]),
            [word] if Kind::from_str(word, false).is_ok() => {
                let failure =
                    Failure::new(format!("{word} cannot be selected by their labels to delete them"));
                Err(failure.help(
                    "delete services and jobs with `wharf delete -l KEY=VALUE`, and other objects by name",
                ))
            }
            _ => Err(Failure::new("names and labels cannot be used together")
                .help("omit the names, or --selector (-l)")),
        }
    }
}

/// `docker rm`: only names, because `-f` does not stand for a file there.
#[derive(Clone, Debug, ClapArgs)]
pub struct Rm {
    /// Services to delete, or config/NAME and secret/NAME
    #[arg(value_name = "SERVICE", required = true, add = completion::objects())]
    names: Vec<String>,
    /// Accepted for users of Docker; running services are deleted in any case
    #[arg(short, long)]
    force: bool,
}

impl From<Rm> for Delete {
    fn from(rm: Rm) -> Delete {
        Delete { names: rm.names, timeout: Delete::DEFAULT_TIMEOUT, ..Delete::default() }
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(override_usage = "wharf scale [OPTIONS] <SERVICE> <N>")]
pub struct Scale {
    /// Name of the service, and its number of replicas
    #[arg(value_name = "SERVICE", required = true, num_args = 1..=3, add = completion::services())]
    pub words: Vec<String>,
    /// Number of replicas, as an option
    #[arg(short, long, value_name = "N", value_parser = read_replicas)]
    replicas: Option<u32>,
    #[command(flatten)]
    pub waiting: Waiting,
}

/// Reads a number of replicas. With a sign, it would look like a change of the present number.
pub(super) fn read_replicas(text: &str) -> Result<u32, String> {
    const MAX: u32 = model::ServiceSpec::MAX_REPLICAS;
    if text.starts_with(['+', '-']) {
        return Err("write how many replicas there should be, without a sign".to_owned());
    }
    let number = text.parse().ok().filter(|number| *number <= MAX);
    number.ok_or_else(|| format!("expected a number from 0 to {MAX}"))
}

impl Scale {
    /// Returns the service and its number of replicas: `web 3`, `web --replicas 3`, `web=3` or `deployment web 3`.
    pub fn request(&self) -> Result<(Target, u32), Failure> {
        let usage =
            || Failure::new("expected a service and its number of replicas").help("wharf scale web 3");
        let number = |text: &str| {
            read_replicas(text)
                .map_err(|reason| Failure::new(format!("{text:?} is not a number of replicas: {reason}")))
        };
        let (words, replicas) = match (self.replicas, self.words.as_slice()) {
            (Some(replicas), words) => (words.to_vec(), replicas),
            (None, [word]) => {
                let (service, count) = word.split_once('=').ok_or_else(usage)?;
                (vec![service.to_owned()], number(count)?)
            }
            (None, [words @ .., count]) => (words.to_vec(), number(count)?),
            (None, []) => return Err(usage()),
        };
        match with_kind(&words).as_slice() {
            [service] => Ok((read_service(service).map_err(Failure::new)?, replicas)),
            _ => Err(usage()),
        }
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = super::choices::restart("Example:
  wharf restart web"))]
pub struct Restart {
    #[command(flatten)]
    pub services: SeveralServices,
    #[command(flatten)]
    pub waiting: Waiting,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Rollout {
    /// Show the progress of a rollout, or without a service of the last release; the exit code is its result
    #[command(
        after_help = "Exit codes: as for `wharf apply`. Without --wait, 9 means that the rollout is in progress.

Examples:
  wharf rollout status web          show the progress
  wharf rollout status web --wait   wait for the result
  wharf rollout status              show the last release, with the result of each service"
    )]
    Status {
        #[command(flatten)]
        service: OptionalService,
        /// Show a whole release: that with this number, or else the last one
        #[arg(long, value_name = "N", require_equals = true)]
        release: Option<Option<u64>>,
        /// Wait until the rollout has ended
        #[arg(long)]
        wait: bool,
        /// Stop waiting after this time (exit code 5)
        #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = read_duration)]
        timeout: Duration,
        #[command(flatten)]
        format: OutputFormat,
        #[command(flatten)]
        stale: Stale,
    },
    /// List the revisions of a service, or without one the releases, with their results and authors
    #[command(after_help = "Examples:
  wharf rollout history web                list the revisions of a service
  wharf rollout history web --revision 7   show what one of them has changed
  wharf rollout history                    list the releases of the namespace, and the changes by hand")]
    History {
        #[command(flatten)]
        service: OptionalService,
        /// Show what this revision has changed
        #[arg(long, value_name = "N", requires = "service", add = completion::revisions())]
        revision: Option<u64>,
        /// Include the changes by hand in every format, as tables do
        #[arg(long, conflicts_with = "service")]
        all: bool,
        #[command(flatten)]
        list: ListOptions,
        #[command(flatten)]
        stale: Stale,
    },
    /// Roll back to an earlier revision, or take back a release
    #[command(after_help = "Examples:
  wharf rollout undo web             return to the previous revision
  wharf rollout undo web --to 7      return to a revision of `wharf rollout history web`
  wharf rollout undo web --release   take back the whole deploy that last changed web")]
    Undo {
        #[command(flatten)]
        service: OptionalService,
        /// Number of the revision (default: the stable revision that ran before the current one)
        #[arg(long, alias = "to-revision", value_name = "N", add = completion::revisions())]
        to: Option<u64>,
        /// Take back the whole apply that last changed the service or namespace: services, settings, configs and secrets
        #[arg(long, value_name = "N", require_equals = true, conflicts_with = "to")]
        release: Option<Option<u64>>,
        #[command(flatten)]
        downgrade: Downgrade,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Replace all replicas, without changing the service
    Restart(Restart),
    /// Pause a rollout: all replicas stay as they are
    Pause {
        #[command(flatten)]
        service: OneService,
    },
    /// Continue a paused rollout, also after a failure
    Resume {
        #[command(flatten)]
        service: OneService,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Continue a canary or blue-green rollout with its next step
    Promote {
        #[command(flatten)]
        service: OneService,
        /// Skip all remaining steps
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// End a rollout, or without a service the last release, and return to what ran before
    #[command(after_help = "Examples:
  wharf rollout abort web   stop a bad deploy, and wait for the old replicas
  wharf rollout abort       take back all services of the release that is under way")]
    Abort {
        #[command(flatten)]
        service: OptionalService,
        /// End a whole release: that with this number, or else the last one
        #[arg(long, value_name = "N", require_equals = true)]
        release: Option<Option<u64>>,
        #[command(flatten)]
        downgrade: Downgrade,
        #[command(flatten)]
        waiting: Waiting,
    },
}

impl Rollout {
    /// Changes are never stale.
    pub fn consistency(&self) -> Consistency {
        match self {
            Rollout::Status { stale, .. } | Rollout::History { stale, .. } => stale.consistency(),
            Rollout::Undo { .. }
            | Rollout::Restart(_)
            | Rollout::Pause { .. }
            | Rollout::Resume { .. }
            | Rollout::Promote { .. }
            | Rollout::Abort { .. } => Consistency::Linearizable,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::args::{Args, Verb};

    #[test]
    fn scale_accepts_the_number_of_replicas_in_the_forms_of_other_tools() {
        let scale = |line: &str| {
            let args = Args::try_parse_from(line.split_whitespace()).map_err(|error| error.to_string())?;
            let Verb::Scale(scale) = args.verb else { panic!("{line} is scale") };
            let request = scale.request().map_err(|failure| failure.render())?;
            Ok::<_, String>((request.0.service.to_string(), request.1))
        };
        for line in [
            "wharf scale web 3",
            "wharf scale web --replicas=3",
            "wharf scale --replicas 3 deployment/web",
            "wharf scale deployment web --replicas=3",
            "wharf scale web=3",
        ] {
            assert_eq!(scale(line), Ok(("web".to_owned(), 3)), "{line}");
        }
        // A service can have the name of a kind.
        assert_eq!(scale("wharf scale config 3"), Ok(("config".to_owned(), 3)));
        for wrong in ["web", "web 3 --replicas=3", "web +1", "web 10001", "web api 3", "web.1 3"] {
            assert!(scale(&format!("wharf scale {wrong}")).is_err(), "{wrong}");
        }
    }
}
