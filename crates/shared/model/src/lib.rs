//! The domain types of wharf: services, revisions, rollouts, replicas, nodes, tokens, and their allowed transitions.
//!
//! All other crates use these types. This crate does no I/O, reads no clock and uses no random numbers. It does not
//! know the wire format (crate `proto`) or the format of manifests (crate `manifest`).
//!
//! Start reading at [`service`], then [`replica`] (the desired state) and [`observed`] (the state that agents report).
//! These are separate types because each has exactly one writer.

pub mod acme;
mod after_restore;
mod amount;
pub mod assignment;
mod author;
mod backup;
pub mod basic_auth;
pub mod certificate;
mod clients;
pub mod container;
pub mod directory;
mod error_pages;
pub mod event;
pub mod exposure;
mod failover;
pub mod feature_level;
mod grants;
mod group_membership;
mod guards;
mod handover;
mod history;
mod hook;
mod host_access;
mod host_facts;
mod host_folder;
mod host_name;
pub mod id;
pub mod image_volumes;
mod instruction;
pub mod job;
mod kept_zone;
mod limits;
pub mod listing;
mod logs;
pub mod member;
mod mount;
pub mod namespace;
mod namespace_limits;
mod namespace_set;
pub mod network_policy;
pub mod node;
pub mod object;
pub mod observed;
mod oidc;
mod on_write;
mod outbox;
pub mod placement;
pub mod platform;
pub mod probe;
mod problem;
pub mod proxy;
mod pulled_image;
pub mod pushed_image;
pub mod quantity;
pub mod ranges;
mod receiver;
mod release;
mod repairs;
pub mod replica;
mod replica_message;
mod replication;
pub mod reserved_ports;
mod restore;
mod restriction;
pub mod revision;
mod roles;
pub mod rollout;
pub mod route;
pub mod route_rule;
pub mod run;
mod scaling;
pub mod schedule;
mod script;
pub mod service;
pub mod settings;
mod severity;
mod shared;
mod sleep;
pub mod stage;
pub mod template;
pub mod token;
mod traits;
mod trial;
pub mod trust;
pub mod value_set;
pub mod verdict;
pub mod volume;
mod volume_copy;
pub mod volume_inventory;
mod volume_mounts;
pub mod volume_names;
pub mod waiting;

pub use acme::{AccountBinding, AcmeOptions, DnsProvider, DnsZone, UpdateServer};
pub use after_restore::{AfterRestore, ReportedSpec, RunningReplica};
pub use amount::Amount;
pub use assignment::{Assignment, Dispatch};
pub use author::{Author, Deploy, JobIdentity, Requester};
pub use backup::{
    BackupDestination, BackupDetails, BackupFailure, BackupPolicy, BackupRecord, BackupStorage,
    BackupSubject, BackupSubjectError, CountedAge, Lineage, Retention, StoredBackup, Uploads,
};
pub use certificate::{
    Certificate, Challenge, Customer, Issued, Issuer, IssuerAccount, Order, OrderFailure, OrderFailureCause,
};
pub use clients::{Block, Maintenance, Rate, RateLimit};
pub use container::{
    Capabilities, CapabilityBase, ContainerSpec, ImageRef, Reservation, Resources, Ulimit, is_root_user,
};
pub use directory::{
    Directory, DirectoryEntry, DirectoryUpdate, Endpoint, KeptReplica, ListedCaller, ListedReplica,
    ListedService, ListedServices, NodeEncryption, TunnelKey,
};
pub use error_pages::ErrorPages;
pub use event::{Event, EventKind};
pub use failover::Failover;
pub use feature_level::{FeatureLevel, LevelSkew};
pub use grants::{FolderGrant, FolderUse, Grant, Grants, NeededGrant};
pub use group_membership::{GroupMembership, MemberStart};
pub use guards::Guards;
pub use handover::Handover;
pub use history::{ChangeInHistory, LastRelease, ReplacedSettings};
pub use hook::{Hook, HookKind, ObservedHooks};
pub use host_access::{Device, HostAccess};
pub use host_facts::{HostFacts, HostFeature, is_public};
pub use host_folder::{FolderSurvey, HostFolder};
pub use host_name::{HostName, HostNameError, is_in_domain};
pub use id::{
    ClusterId, ContentId, CopyId, Digest, Generation, GroupId, IdSource, MemberId, Name, NodeId, ReplicaId,
    RevisionNumber, ServiceKey, Slot, TokenId, Version,
};
pub use image_volumes::ImageVolumes;
pub use instruction::{Instruction, Operation};
pub use job::{JobSpec, Mode, Overlap, PreDeploy, Trigger};
pub use kept_zone::{HostListing, KeptZone, RecordState, ZoneHost, ZoneName, ZoneSettings, ZoneStatus};
pub use limits::LimitHits;
pub use logs::LogSettings;
pub use member::{Member, MemberPart};
pub use mount::{FileAccess, Mount, NfsExport};
pub use namespace::{Allowance, DefaultResources, Namespace, Preview, Previews};
pub use namespace_limits::{NamespaceLimits, Quantity};
pub use namespace_set::{NamespacePattern, NamespacePatternError, NamespaceSet};
pub use network_policy::{AllowRule, Caller, ListedRule, ListedSource, Outgoing, Source, port_runs};
pub use node::{
    Disk, DiskFailure, DiskRoom, DiskUse, FolderDisk, Node, NodeHealth, NodeImage, NodeInfo, NodeReadiness,
    Pressure, Reboot, RebootRecord, RebootRequest, ReplacedCordon, Scheduling, Symptoms, UnreachableReason,
    Usage,
};
pub use object::{
    Amendment, Declaration, ImageFacts, Kind, NamespaceDeclaration, NodeFacts, ObjectKey, ServiceDeclaration,
    ValueSetDeclaration,
};
pub use observed::{
    ContainerObserved, ContainerState, Exit, ExitCause, FailedCheck, Fallback, KilledProgram, Observed,
    ObservedIpv6, Phase, Stop, Timeline,
};
pub use oidc::{OidcClient, OidcIssuer, OidcKeys, OidcRule, Person, PersonLogin};
pub use on_write::{Checkout, Creation};
pub use outbox::{DeliveryFailure, DeployCursor, Notice, NoticeEvent, Notification, Outbox};
pub use placement::{NodeLoss, OnPartition, PlacementRules};
pub use platform::{Platform, PlatformError, Platforms};
pub use probe::{CheckTiming, CheckTimings, Health, Probe, ProbeAction, ReplicaRole};
pub use problem::{FailingRoute, Problem, ProblemKind, ProblemLogs, Subject};
pub use proxy::{
    ListedName, ListedProxies, ListedRoute, Listeners, ProxiedService, ProxyConfig, ProxyReport,
    ProxySettings, Responses, Rise, RiseOf, RouteSample,
};
pub use pulled_image::PulledImage;
pub use pushed_image::{
    CLUSTER_REGISTRY, DEMO_IMAGES, DEMO_PROGRAM, DEMO_REPOSITORY, PushedImage, PushedName, PushedNameError,
    PushedReference,
};
pub use quantity::{Bytes, CountOrPercent, MilliCpu, Millis, TimeOfDay, Timestamp};
pub use ranges::{RangeError, ReplicaRange};
pub use receiver::{Reach, Receiver, ReceiverFormat, ReceiverKey};
pub use release::{
    Atomic, Commit, Downgrades, FailureKind, Release, ReleaseChange, ReleaseFailure, ReleaseOptions,
    ReleaseState, ReleasedService, ReplacedValues, downgrade_command,
};
pub use repairs::{Repairs, RestartUnhealthy};
pub use replica::{Desired, Replica, ScaledBy, StopReason};
pub use replica_message::{MessageKind, ReplicaMessage};
pub use replication::Replication;
pub use restore::{PendingRestore, RestoreCause, RestorePhase};
pub use restriction::{RestrictedNamespace, Restriction};
pub use revision::{Revision, RevisionHash, RevisionStatus};
pub use roles::Roles;
pub use rollout::{AwaitedRun, PauseCause, Rollout, RolloutPhase};
pub use route::{BackendProtocol, ForwardAuth, ImagePort, Rewrite, RewriteKind, Route, RouteTimeouts, Tls};
pub use run::{Attempt, AttemptRules, Ending, Halt, Run, RunCause, RunNumber, RunResult, Runs};
pub use scaling::{Load, Scale, Scaled, Signal};
pub use schedule::{Schedule, ScheduleError, Timetable};
pub use script::{ScriptRuns, ScriptState};
pub use service::{
    ContainerFiles, ImagePolicy, OnFailure, Service, ServiceSpec, SessionAffinity, UpdateOrder, UpdatePolicy,
};
pub use settings::{HeartbeatReply, Settings};
pub use severity::Severity;
pub use shared::Shared;
pub use sleep::Sleep;
pub use stage::{Baseline, BlueGreen, CanaryStep, Split, Stage, StagePosition, StageProgress, Strategy};
pub use subnet::{
    AddressRange, Ipv6Subnet, Protocol, Subnet, SubnetError, ipv4_address, ipv6_address, is_link_local,
};
pub use template::{Backoff, HostAddress, Port, ReplicaTemplate, RestartPolicy, RestartWhen, port_range};
pub use token::{
    AccessRole, AccessToken, HostRole, JoinToken, RemainingUses, RoleBinding, Scope, SecretHash,
};
pub use traits::Traits;
pub use trial::{TrialAnswer, TrialRequest, is_server_error};
pub use trust::{ClusterTrust, HostTrust, Pin, PinError, RegistryLogin, SecretText};
pub use value_set::{
    Content, EnvValue, MountedValues, SecretBytes, TextPart, TextTemplate, ValueRef, ValueSet, ValueSetKey,
    ValueSetKind, Values,
};
pub use verdict::Reason as FailureReason;
pub use volume::{
    CopyProgress, CopyState, IncomingCopy, OnDrain, Transfer, TransferKey, TransferPhase, TransferPurpose,
    Volume, VolumeKey, VolumeOrders, VolumeReport,
};
pub use volume_copy::{CopyKind, CopyRole, DataTimes, KeptCopy, VolumeCopy};
pub use volume_inventory::{CopyHistory, CurrentCopy, HeldCopy, VolumeGeneration, VolumeInventory};
pub use volume_mounts::VolumeUse;
pub use waiting::{BoundVolume, DataWait, Unplaceable, WaitingOn};
