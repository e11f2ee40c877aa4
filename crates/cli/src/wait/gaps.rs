//! Recognizes the notices with which nodes and servers replace missing output of a run.

use model::ServiceKey;
use proto::v1;

/// Parts of the notices about rotated files and full disks, in the log of a container.
const NODE_NOTICES: [&str; 2] = [
    "wharf: lines are missing here: ",
    " log entries before this one were dropped: the log could not be written",
];
/// The beginning of a server's notice about a log that it cannot get.
const SERVER_NOTICE: &str = "the logs of this replica cannot be read: ";

/// Whether the line says that output of the main container is missing.
pub fn is_notice(line: &v1::LogLine) -> bool {
    // A notice can be joined to an incomplete line of the program.
    let contains = |notice: &str| String::from_utf8_lossy(&line.text).contains(notice);
    line.stream() == v1::OutputStream::Stderr
        && match line.container.as_str() {
            "main" => NODE_NOTICES.into_iter().any(contains),
            "wharf" => contains(SERVER_NOTICE),
            _ => false,
        }
}

/// Returns the advice for a run with missing output.
pub fn advice(service: &ServiceKey) -> String {
    format!("write large results to a volume, or use `wharf run --from {service}`, which needs no log")
}
