//! The replicated state machine: the state of a cluster, and the commands that change it.
//!
//! Each entry of the Raft log contains a [`Command`], and [`State::apply`] executes it. This is deterministic: the same
//! commands lead to the same state on every server, also when an old log is replayed by a later build. Times and ids
//! are therefore part of the command, and this crate reads no clock and uses no random numbers.
//!
//! All collections are persistent maps. Cloning the state is cheap, so snapshots and slow readers never block commands.
//!
//! The crate also contains the leader's view of what agents have reported ([`Observations`]), which is not replicated.
//!
//! Start reading at [`command`], then [`state`], then `apply`.

mod apply;
mod backups;
mod built_images;
pub mod command;
mod companions;
mod customers;
mod earlier;
mod exposure;
mod grants;
mod handovers;
mod image_holders;
mod image_locations;
mod image_names;
mod image_needs;
mod image_sources;
mod lost_scripts;
mod members;
mod namespace_contents;
mod namespaces;
mod newer_data;
mod observations;
mod oidc;
mod on_write;
mod outboxes;
mod outliers;
mod previews;
mod pulled_images;
mod pushed_images;
mod receivers;
mod refusals;
mod releases;
mod reported_copies;
mod responses;
mod restrictions;
mod rises;
mod route_errors;
mod routing;
mod runs;
mod silent_agents;
mod snapshot;
pub mod state;
mod substitutes;
mod time;
mod traits;
mod trials;
mod value_sets;
mod virtual_addresses;
mod volume_groups;
mod volume_users;
mod volumes;

pub use apply::{Changes, Outcome, Rejected, baseline, has_switched};
pub use backups::{BackupChange, Backups};
pub use command::{
    Apply, Command, NodeChange, PushChange, PutNamespace, PutValueSet, ReplicaPlacement, Step, TrustChange,
};
pub use customers::{Asker, Askers};
pub use exposure::RouteInForce;
pub use image_holders::{
    MissingCopy, copyable_elsewhere, images_to_retain, missing_copies, push_target, sole_copies,
};
pub use image_locations::ImageLocations;
pub use image_names::ImageNames;
pub use image_sources::{image_copy_address, image_sources, image_sources_for};
pub use namespace_contents::NamespaceContents;
pub use observations::{NodeReport, NodeStatus, Observations, ScalingStatus};
pub use oidc::{Oidc, OidcChange};
pub use pushed_images::{
    PushedImageLookup, PushedImages, count_unused_images, dispensable_images, expired_images,
};
pub use refusals::{Refusal, Refusals};
pub use reported_copies::{ReportedCopies, UnknownCopy};
pub use responses::{Comparison, Finding, ResponseCounts, Tally, compared_revision};
pub use restrictions::RestrictedBy;
pub use rises::{ReportedRise, Rises};
pub use route_errors::{ErrorPeriod, RouteErrors};
pub use routing::{RouteConflict, Routing, RoutingChange};
pub use runs::{RunStep, steps_after_restore};
pub use snapshot::{Objects, Stored};
pub use state::State;
pub use trials::{Asked, Trial, Trials};
pub use value_sets::ValueSets;
pub use virtual_addresses::VirtualRange;
pub use volume_groups::{GroupUser, VolumeGroup};
pub use volumes::{VolumeChange, Volumes};
