//! System call filters: the default profile, and the compiler from OCI profiles to BPF programs.
//!
//! Programs are cached, because most containers of a host have the same profile.

mod compile;
mod names;
mod profile;

pub use compile::SeccompError;
pub use profile::{allow_socketcall, default_profile};

use std::sync::Mutex;

use oci_spec::runtime::LinuxSeccomp;

/// The programs of recently used profiles.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// The latest one is last. Comparing a profile is cheaper than hashing it, and there are few.
    programs: Mutex<Vec<(LinuxSeccomp, Vec<u8>)>>,
}

impl Cache {
    const ENTRIES: usize = 16;

    /// Returns the profile's program as raw `sock_filter`s.
    pub(crate) fn program(&self, profile: &LinuxSeccomp) -> Result<Vec<u8>, SeccompError> {
        if let Ok(programs) = self.programs.lock()
            && let Some((_, program)) = programs.iter().find(|(known, _)| known == profile)
        {
            return Ok(program.clone());
        }
        let program = compile::compile(profile)?;
        if let Ok(mut programs) = self.programs.lock() {
            if programs.len() >= Cache::ENTRIES {
                programs.remove(0);
            }
            programs.push((profile.clone(), program.clone()));
        }
        Ok(program)
    }
}
