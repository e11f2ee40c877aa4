//! The default name of a node or server on this machine.

use model::Name;

/// Returns the host name up to its first dot, without characters that are invalid in a DNS label.
pub fn host_name() -> String {
    let full = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    let label = full.split('.').next().unwrap_or_default();
    let kept: String =
        label.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(Name::MAX_LEN).collect();
    let kept = kept.trim_matches('-');
    if kept.is_empty() { "node".to_owned() } else { kept.to_owned() }
}
