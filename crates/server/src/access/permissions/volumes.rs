//! The permissions for calls about volumes. Reading the data requires the same permission as commands in containers.

use model::CopyId;
use proto::v1::{self, change_volume_request::Change, restore_volume_request::Part};
use tonic::Status;
use trust::permissions::Permission;

use super::{
    AuditResult, AuditedRequest, ReadCall, RequiredPermission, RequiresPermissions, in_namespaces, names,
};
use crate::grpc_errors::invalid;

impl RequiresPermissions for v1::ListVolumesRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match &self.namespace {
            Some(namespace) => in_namespaces(Permission::Read, [namespace.as_str()]),
            // The handler returns only the namespaces that the caller may read, and the answer says so.
            None => super::cluster_wide(Permission::ReadCluster),
        }
    }
}

impl ReadCall for v1::ListVolumesRequest {}

fn of_volume(
    permission: Permission,
    volume: &Option<v1::VolumeKey>,
) -> Result<Vec<RequiredPermission>, Status> {
    let volume = volume.as_ref().ok_or_else(|| invalid("the request names no volume"))?;
    in_namespaces(permission, [volume.namespace.as_str()])
}

fn named(volume: &Option<v1::VolumeKey>) -> Vec<String> {
    volume.iter().flat_map(|volume| names(&volume.namespace, &volume.name)).collect()
}

macro_rules! of_volumes {
    ($($message:ident: $permission:ident, $verb:literal;)*) => {$(
        impl RequiresPermissions for v1::$message {
            fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
                of_volume(Permission::$permission, &self.volume)
            }
        }

        impl AuditedRequest for v1::$message {
            const VERB: &'static str = $verb;

            fn about(&self) -> Vec<String> {
                named(&self.volume)
            }
        }
    )*};
}
of_volumes! {
    MoveVolumeRequest: WriteServices, "move volume";
    RemoveVolumeRequest: WriteServices, "remove volume";
    BackupVolumeRequest: Exec, "back up volume";
}

impl RequiresPermissions for v1::ChangeVolumeRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        of_volume(Permission::WriteServices, &self.volume)
    }
}

impl AuditedRequest for v1::ChangeVolumeRequest {
    const VERB: &'static str = "change volume";

    fn about(&self) -> Vec<String> {
        let copy = |id: &u64| format!(" {}", CopyId(*id));
        let change = match &self.change {
            Some(Change::Cancel(_)) => "cancel transfer".to_owned(),
            Some(Change::Adopt(adopt)) => {
                format!("adopt copy{}", adopt.copy.as_ref().map(copy).unwrap_or_default())
            }
            Some(Change::RemoveCopy(id)) => format!("remove copy{}", copy(id)),
            None => return named(&self.volume),
        };
        named(&self.volume).into_iter().map(|volume| format!("{volume}: {change}")).collect()
    }
}

impl RequiresPermissions for v1::RestoreVolumeRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match &self.part {
            Some(Part::Start(start)) => of_volume(Permission::WriteServices, &start.volume),
            _ => Err(invalid("the first message of a restore must be `start`")),
        }
    }
}

impl AuditedRequest for v1::RestoreVolumeRequest {
    const VERB: &'static str = "restore volume";

    fn about(&self) -> Vec<String> {
        match &self.part {
            Some(Part::Start(start)) => named(&start.volume),
            _ => Vec::new(),
        }
    }
}

impl AuditResult for v1::ChangeVolumeResponse {}
impl AuditResult for v1::MoveVolumeResponse {}
impl AuditResult for v1::RemoveVolumeResponse {}
impl AuditResult for v1::RestoreVolumeResponse {}
