//! Recognizes text around a manifest that was copied with it, and texts that are no YAML at all.

use super::{Span, lines};
use crate::reader::Fault;

/// How a line begins, what it is, and what to do. Such lines have no meaning at the beginning of a line in a manifest.
const LINES: [(&str, &str, &str); 15] = [
    (
        "```",
        "this is the fence of a Markdown code block",
        "remove the lines with ``` and the text outside them",
    ),
    (
        "~~~",
        "this is the fence of a Markdown code block",
        "remove the lines with ~~~ and the text outside them",
    ),
    ("<<<<<<< ", MERGE, MERGE_FIX),
    ("=======", MERGE, MERGE_FIX),
    (">>>>>>> ", MERGE, MERGE_FIX),
    ("<!doctype", WEB_PAGE, WEB_PAGE_FIX),
    ("<html", WEB_PAGE, WEB_PAGE_FIX),
    (
        "diff --git ",
        "this is a patch, not a manifest",
        "apply it with `git apply`, then use the changed file",
    ),
    ("@@ -", "this is a patch, not a manifest", "apply it with `git apply`, then use the changed file"),
    ("> ", "this line is quoted, as in an e-mail", "remove the `> ` at the beginning of the lines"),
    ("$ ", "this is a command of a shell, not a manifest", "remove the line"),
    ("cat <<", HERE_DOCUMENT, HERE_DOCUMENT_FIX),
    ("eof", HERE_DOCUMENT, HERE_DOCUMENT_FIX),
    ("from ", "this looks like a Dockerfile", "build an image from it, and name that image in a manifest"),
    (
        "job \"",
        "this looks like a job of Nomad",
        "write a manifest with `kind: Service` or `kind: Job` for each group",
    ),
];

const MERGE: &str = "this is a merge conflict of Git";
const MERGE_FIX: &str =
    "keep one of the two versions, and remove the lines with `<<<<<<<`, `=======` and `>>>>>>>`";
const WEB_PAGE: &str = "this is a web page, not a manifest";
const WEB_PAGE_FIX: &str = "download the file itself: code hosts have a link called `Raw` for it";
const HERE_DOCUMENT: &str = "this line belongs to a shell command, not to the manifest";
const HERE_DOCUMENT_FIX: &str = "keep only the lines between `cat <<EOF` and `EOF`";

/// Returns a fault for the first line up to `last` that does not belong to a manifest.
pub(crate) fn find(text: &str, last: usize) -> Option<Fault> {
    lines(text).take(last).enumerate().find_map(|(index, line)| {
        let begins = |start: &&(&str, &str, &str)| {
            line.get(..start.0.len()).is_some_and(|found| found.eq_ignore_ascii_case(start.0))
        };
        let (_, message, help) = LINES.iter().find(begins)?;
        let at = Span { line: index + 1, column: 0, length: line.trim_end().chars().count() };
        Some(Fault { message: (*message).to_owned(), at, related: None, help: Some((*help).to_owned()) })
    })
}
