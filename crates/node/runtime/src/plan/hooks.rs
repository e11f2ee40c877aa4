//! Hooks. Only those of the kind `createContainer` are supported, which specs of the Container Device Interface use.

use oci_spec::runtime::{Hook, LinuxNamespaceType, Spec};
use serde::{Deserialize, Serialize};

use super::{Namespaces, PlanError};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hooks {
    pub(crate) create_container: Vec<Hook>,
    /// The spec as JSON, which hooks read. It lacks the arguments and the environment, which contain secrets.
    pub(crate) config: String,
}

impl Hooks {
    /// The directory of the bundle at which hooks find the root filesystem.
    pub(crate) const ROOT: &str = "rootfs";

    pub(super) fn of(spec: &Spec, namespaces: &Namespaces) -> Result<Option<Hooks>, PlanError> {
        let Some(hooks) = spec.hooks() else { return Ok(None) };
        let wrong = |reason: &str| PlanError::new("hooks", reason);
        let mut others = hooks.clone();
        others.set_create_container(None);
        let (Some(create_container), true) = (hooks.create_container().clone(), others == Default::default())
        else {
            return Err(wrong("this runtime supports only those of the kind createContainer"));
        };
        if namespaces.makes(LinuxNamespaceType::User) {
            return Err(wrong("need root of the host, so the container cannot have a user namespace"));
        }
        if create_container.iter().any(|hook| !hook.path().is_absolute()) {
            return Err(wrong("the path of a hook must be absolute"));
        }
        let (mut spec, mut root) = (spec.clone(), spec.root().clone().unwrap_or_default());
        root.set_path(Hooks::ROOT.into());
        spec.set_root(Some(root));
        if let Some(process) = spec.process_mut() {
            process.set_args(None).set_env(None);
        }
        let config = serde_json::to_string(&spec).map_err(|error| wrong(&error.to_string()))?;
        Ok(Some(Hooks { create_container, config }))
    }
}
