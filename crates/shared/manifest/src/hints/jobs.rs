//! Hints for fields that only services or only jobs have, and for the jobs of other systems.

const ONLY_JOBS: &str = "only programs that run to completion have it: write `kind: Job`";
const NO_CALLERS: &str = "remove it: a job has no address that callers connect to";
const SLOTS: &str =
    "a job has slots instead: `completions: 10` in all, of which `parallelism: 2` run at once";
const NO_ROLLOUT: &str =
    "remove it: a job has no replicas to replace, and its next run uses the new revision";
const RETRIES: &str =
    "the main container of a job is never restarted: write `retries: 3` in `spec` to try again";
const HISTORY: &str = "remove it: the last runs are kept, and old ones are removed; see `wharf get runs`";
const FLAT: &str =
    "there is no template: the fields of the job and its main container stand in `spec` itself";
const OVERLAP: &str = "write `overlap: forbid` or `overlap: allow`; a run never replaces an active one";
const PRE_DEPLOY: &str = "write `preDeploy: [{ command: [./migrate] }]`";

/// The records that a hint applies to, the name of the field, and the hint.
pub(super) const HINTS: &[(&str, &str, &str)] = &[
    // Fields of services.
    ("Job", "replicas", SLOTS),
    ("Job", "scale", SLOTS),
    ("Job", "mode", "only services have a mode; `parallelism` runs several slots of a job at once"),
    ("Job", "update", NO_ROLLOUT),
    ("Job", "strategy", NO_ROLLOUT),
    ("Job", "sessionAffinity", NO_CALLERS),
    ("Job", "preferLocal", NO_CALLERS),
    ("Job", "serveUnready", NO_CALLERS),
    ("Job", "failOpen", NO_CALLERS),
    ("Job", "dualStack", NO_CALLERS),
    ("Job", "containerFiles", "remove it: each attempt gets new containers"),
    ("Job", "repairs", NO_CALLERS),
    ("Job", "replication", NO_CALLERS),
    ("Job", "checkTiming", "remove it: nothing waits for the readiness of a job"),
    ("Job", "preDeploy", "only services have it; use `initContainers`, or `dependsOn` with another job"),
    ("JobPlacement", "rebalance", "remove it: an attempt stays on its node until it ends"),
    ("JobRestart", "policy", RETRIES),
    // Fields of jobs.
    ("Service", "schedule", ONLY_JOBS),
    ("Service", "trigger", ONLY_JOBS),
    ("Service", "completions", ONLY_JOBS),
    ("Service", "parallelism", ONLY_JOBS),
    ("Service", "retries", "only jobs have it (`kind: Job`); `restart` says when a service is restarted"),
    ("PreDeploy", "args", "add the arguments to `command`"),
    (
        "PreDeploy",
        "image",
        "the command runs in the image of the service; for another one, name a job in `dependsOn`",
    ),
    ("PreDeploy", "env", "the command gets the `env` of the service"),
    // Kubernetes.
    ("Job", "jobTemplate", FLAT),
    ("Job", "template", FLAT),
    ("Job", "restartPolicy", RETRIES),
    ("Job", "backoffLimit", "it is called `retries`, and counts for each slot"),
    ("Job", "backoffLimitPerIndex", "it is called `retries`"),
    ("Job", "activeDeadlineSeconds", "write `timeout: 30m`, which limits each attempt"),
    ("Job", "startingDeadlineSeconds", "write `startDeadline: 10m`"),
    ("Job", "concurrencyPolicy", OVERLAP),
    ("Job", "completionMode", "remove it: each slot finds its number, from 1, in `WHARF_RUN_SLOT`"),
    ("Job", "ttlSecondsAfterFinished", HISTORY),
    ("Job", "successfulJobsHistoryLimit", HISTORY),
    ("Job", "failedJobsHistoryLimit", HISTORY),
    // Swarm, Nomad and hosted platforms.
    ("Job", "cron", "it is called `schedule`"),
    ("Job", "periodic", "write `schedule: \"0 3 * * *\"`"),
    ("Job", "prohibit_overlap", OVERLAP),
    ("Job", "deploy", "`resources` and `placement` stand in `spec` itself"),
    ("Service", "release_command", PRE_DEPLOY),
    ("Service", "preDeployCommand", PRE_DEPLOY),
];
