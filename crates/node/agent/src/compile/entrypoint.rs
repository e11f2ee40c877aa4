//! Images whose program is an init itself. It runs as PID 1, regardless of the manifest: s6-overlay and systemd refuse
//! any other PID, and tini logs a warning.

use std::path::Path;

use oci_spec::runtime::Spec;

/// The file names of known inits. `init` belongs to s6-overlay, busybox or OpenRC, or is a link to systemd.
const INITS: [&str; 16] = [
    "catatonit",
    "dinit",
    "docker-init",
    "dumb-init",
    "init",
    "my_init",
    "openrc-init",
    "pid1",
    "runit",
    "runit-init",
    "s6-linux-init",
    "s6-svscan",
    "systemd",
    "tini",
    "tini-static",
    "tinit",
];

/// Whether the container's program is a known init.
pub(crate) fn is_init(spec: &Spec) -> bool {
    let argv = spec.process().as_ref().and_then(|process| process.args().as_ref());
    let program = argv.and_then(|argv| Path::new(argv.first()?).file_name()?.to_str());
    program.is_some_and(|name| INITS.contains(&name))
}

#[cfg(test)]
mod tests {
    use oci_spec::runtime::{ProcessBuilder, SpecBuilder};

    use super::*;

    #[test]
    fn recognizes_inits_by_file_name() {
        for (program, is_expected) in [
            ("/init", true),
            ("/sbin/init", true),
            ("/usr/bin/tini", true),
            ("dumb-init", true),
            ("/lib/systemd/systemd", true),
            ("/bin/sh", false),
            ("/docker-entrypoint.sh", false),
            ("/usr/bin/initdb", false),
            ("/init/app", false),
        ] {
            let process =
                ProcessBuilder::default().args(vec![program.to_owned(), "--".to_owned()]).build().unwrap();
            let spec = SpecBuilder::default().process(process).build().unwrap();
            assert_eq!(is_init(&spec), is_expected, "{program}");
        }
    }
}
