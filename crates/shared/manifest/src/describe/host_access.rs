//! The fields that relax the isolation between a container and its host.

use model::{Device, HostAccess};

use crate::leaf::BOOLEAN;
use crate::leaf::path::{HOST_PATH, PATH};
use crate::leaf::system::CDI_NAME;
use crate::shape::checked::Checked;
use crate::shape::record::{Fields, Record, lens};
use crate::shape::{List, Shape, Via};

pub(super) fn fields() -> Fields<HostAccess> {
    Fields::<HostAccess>::new()
        .field(
            "privileged",
            "Whether the container has all capabilities and devices, and no seccomp filter. It then controls the host.",
            BOOLEAN,
            lens!(privileged),
        )
        .field("hostPid", "Whether the container sees the processes of the host.", BOOLEAN, lens!(pid))
        .field(
            "devices",
            "Devices of the node that the container may use.",
            List { item: device(), min: 0, max: 256 },
            lens!(devices),
        )
}

/// A device as written in a manifest, where each kind has its own field.
#[derive(Clone, Debug, Default)]
struct Written {
    path: Option<String>,
    target: Option<String>,
    read_only: Option<bool>,
    cdi: Option<String>,
}

fn device() -> impl Shape<Value = Device> {
    let fields = Fields::<Written>::new()
        .optional("path", "A device file of the node, or a directory of them.", HOST_PATH, lens!(path))
        .optional("target", "Its path in the container, by default the same.", PATH, lens!(target))
        .optional(
            "readOnly",
            "Whether the container can only read it. By default `false`.",
            BOOLEAN,
            lens!(read_only),
        )
        .optional(
            "cdi",
            "A device, such as a GPU, that a CDI specification on the node describes.",
            CDI_NAME,
            lens!(cdi),
        );
    let record = Record::new("Device", "A device of the node.", Written::default(), fields);
    let check = |written: &Written| {
        let has_both = written.cdi.is_some() && (written.target.is_some() || written.read_only.is_some());
        let fix = "remove it: the specification on the node determines paths and permissions";
        has_both.then(|| ("has `target` or `readOnly` beside `cdi`".to_owned(), fix))
    };
    Via {
        shape: Checked { shape: record.exactly_one_of(&["path", "cdi"]), check },
        into: |Written { path, target, read_only, cdi }| match path {
            Some(source) => {
                let target = target.unwrap_or_else(|| source.clone());
                Some(Device::Path { source, target, read_only: read_only.unwrap_or(false) })
            }
            None => cdi.map(Device::Cdi),
        },
        from: |device: &Device, _| match device.clone() {
            Device::Path { source, target, read_only } => Written {
                target: Some(target).filter(|target| *target != source),
                path: Some(source),
                read_only: read_only.then_some(true),
                cdi: None,
            },
            Device::Cdi(name) => Written { cdi: Some(name), ..Written::default() },
        },
    }
}
