//! The look-up of hosts and users in a static program.

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Ignores `/etc/nsswitch.conf`, whose plugins belong to the host's glibc and can crash the one in this program.
pub fn use_built_in_name_services() {
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files")] {
        // SAFETY: both strings are terminated and static, and `main` calls this before any thread exists.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
