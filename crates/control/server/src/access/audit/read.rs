//! Reads the audit log of this server backwards, with a limit on the work for one page.
//!
//! A [`Position`] names its file by the hash of the first line, so it stays valid when the files are rotated. Lines that
//! are no entries, such as half a line after a crash, are skipped. Start reading at [`page`].

use std::{
    fmt,
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    str::FromStr,
};

use proto::v1;
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};

use super::{MAX_FILES, file::numbered, filter::Filter};

/// The bytes that are read at once. It exceeds the longest line, which names a thousand objects.
const CHUNK_BYTES: u64 = 1 << 20;
/// The most bytes that are searched for one page.
const MAX_SEARCHED_BYTES: u64 = 16 << 20;
/// The size of the entries at which a page is full. Clients accept messages of 4 MiB.
pub(crate) const MAX_PAGE_BYTES: usize = 2 << 20;

/// The start of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    file: u64,
    offset: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}", self.file, self.offset)
    }
}

impl FromStr for Position {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Position, Self::Err> {
        let (file, offset) = text.split_once('.').unwrap_or((text, ""));
        Ok(Position { file: u64::from_str_radix(file, 16)?, offset: u64::from_str_radix(offset, 16)? })
    }
}

/// Returns up to `limit` selected entries before a position, the newest first.
pub(crate) fn page(
    path: &Path,
    filter: &Filter,
    before: Option<Position>,
    limit: usize,
) -> io::Result<v1::ListAuditResponse> {
    let mut page = Page { filter, limit, bytes: 0, response: v1::ListAuditResponse::default() };
    let mut searched = 0;
    // If the file of the position is gone, all older ones are too.
    let files = open_all(path)?.into_iter().skip_while(|(id, _)| before.is_some_and(|at| at.file != *id));
    for (id, file) in files {
        let length = file.metadata()?.len();
        let mut end = before.filter(|at| at.file == id).map_or(length, |at| at.offset.min(length));
        while end > 0 {
            let (start, lines) = lines_before(&file, end)?;
            searched += end - start;
            end = page.add_lines(Position { file: id, offset: start }, &lines);
            if page.is_full() || searched >= MAX_SEARCHED_BYTES {
                let rest = lines.get((end - start) as usize..).unwrap_or_default();
                let oldest = rest.split(|byte| *byte == b'\n').find_map(parse);
                page.response.searched_to_unix_ms = oldest.map_or(0, |(unix_ms, _)| unix_ms);
                page.response.older = Position { file: id, offset: end }.to_string();
                return Ok(page.response);
            }
        }
    }
    Ok(page.response)
}

struct Page<'a> {
    filter: &'a Filter,
    limit: usize,
    bytes: usize,
    response: v1::ListAuditResponse,
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.response.entries.len() >= self.limit || self.bytes >= MAX_PAGE_BYTES
    }

    /// Adds the selected ones of the lines at `start`, from the last one. Returns the offset of the last one it read.
    fn add_lines(&mut self, start: Position, lines: &[u8]) -> u64 {
        let mut offset = start.offset + lines.len() as u64;
        for line in lines.split_inclusive(|byte| *byte == b'\n').rev() {
            offset -= line.len() as u64;
            if str::from_utf8(line).is_ok_and(|line| self.filter.may_select(line))
                && let Some((unix_ms, entry)) = parse(line)
                && let Some(entry) = self.filter.select(entry)
            {
                let (json, older) = (entry.to_string(), Position { offset, ..start }.to_string());
                self.bytes += json.len();
                self.response.entries.push(v1::AuditEntry { server: String::new(), unix_ms, json, older });
                if self.is_full() {
                    break;
                }
            }
        }
        offset
    }
}

/// Returns an entry with its time in milliseconds since 1970.
fn parse(line: &[u8]) -> Option<(u64, Json)> {
    let entry: Json = serde_json::from_slice(line).ok()?;
    let time: jiff::Timestamp = entry["time"].as_str()?.parse().ok()?;
    Some((time.as_millisecond().try_into().ok()?, entry))
}

/// Returns the lines of one chunk that ends at `end`, and their offset.
fn lines_before(file: &File, end: u64) -> io::Result<(u64, Vec<u8>)> {
    let start = end.saturating_sub(CHUNK_BYTES);
    let mut chunk = vec![0; (end - start) as usize];
    file.read_exact_at(&mut chunk, start)?;
    // The first line may begin in the chunk before. A line that fills the chunk is no entry.
    let first_end = chunk.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
    let skipped = first_end.filter(|at| start > 0 && *at < chunk.len()).unwrap_or(0);
    chunk.drain(..skipped);
    Ok((start + skipped as u64, chunk))
}

/// Opens the files with their ids, the newest first.
fn open_all(path: &Path) -> io::Result<Vec<(u64, File)>> {
    let mut files: Vec<(u64, File)> = Vec::new();
    for number in 0..MAX_FILES {
        let path = numbered(path, number);
        let opened = std::fs::metadata(&path).and_then(|found| match found.is_file() {
            true => File::options()
                .read(true)
                .custom_flags(rustix::fs::OFlags::NONBLOCK.bits() as i32)
                .open(&path),
            false => {
                Err(io::Error::other("`--audit-log` names a device or a pipe, which cannot be read back"))
            }
        });
        let file = match opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other?,
        };
        let mut first_line = Vec::new();
        BufReader::new((&file).take(CHUNK_BYTES)).read_until(b'\n', &mut first_line)?;
        let id = Sha256::digest(&first_line).iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte));
        // After a rotation between two opens, a file appears again under the next name.
        if files.iter().all(|(known, _)| *known != id) {
            files.push((id, file));
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use model::Scope;
    use proptest::{prelude::*, sample::Index};
    use serde_json::json;

    use super::{
        super::{
            MAX_FILE_BYTES,
            file::{LogFile, rotate},
        },
        *,
    };

    const TIME: &str = "2026-01-01T00:00:00.000Z";

    fn of_verb(verb: &str) -> Filter {
        let request = v1::ListAuditRequest { verb: verb.to_owned(), ..Default::default() };
        Filter { request, scope: Scope::Everywhere }
    }

    fn numbers(page: &v1::ListAuditResponse) -> Vec<u64> {
        page.entries
            .iter()
            .map(|entry| parse(entry.json.as_bytes()).unwrap().1["n"].as_u64().unwrap())
            .collect()
    }

    #[test]
    fn pages_continue_without_gaps_while_files_rotate() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let mut audit = LogFile::new(path.clone(), 500);
        (0..20).for_each(|n| audit.write(json!({ "time": TIME, "n": n })));
        let first = page(&path, &of_verb(""), None, 7).unwrap();
        assert_eq!(numbers(&first), (13..20).rev().collect::<Vec<_>>());
        (20..35).for_each(|n| audit.write(json!({ "time": TIME, "n": n })));
        let rest = page(&path, &of_verb(""), first.older.parse().ok(), 100).unwrap();
        assert_eq!((numbers(&rest), rest.older), ((0..13).rev().collect(), String::new()));
    }

    #[test]
    fn a_search_of_a_large_log_stops_early_and_can_be_continued() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let line = |verb: &str| {
            format!(
                "{}\n",
                json!({ "time": "2026-01-01T00:00:00Z", "verb": verb, "n": 1, "x": "x".repeat(70_000) })
            )
        };
        fs::write(&path, line("rare") + &line("apply").repeat(300)).unwrap();
        let first = page(&path, &of_verb("rare"), None, 10).unwrap();
        assert_eq!((first.entries.len(), first.searched_to_unix_ms), (0, 1_767_225_600_000));
        assert_eq!(numbers(&page(&path, &of_verb("rare"), first.older.parse().ok(), 10).unwrap()), [1]);
    }

    #[test]
    fn a_pipe_is_an_error_and_is_never_rotated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
        rotate(&path).unwrap();
        assert!(path.exists());
        assert!(page(&path, &of_verb(""), None, 1).unwrap_err().to_string().contains("a device or a pipe"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..ProptestConfig::default() })]

        /// A short fuzz run with a fixed seed, over a damaged line and any position.
        #[test]
        fn a_damaged_line_hides_no_other_entries_and_stays_in_its_namespace(
            changes in prop::collection::vec(any::<(Index, u8)>(), 0..3),
            cut: Option<Index>,
            offset in 0..400u64,
        ) {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("audit.log");
            let write = |n: u64, namespace: &str| {
                let entry = json!({ "time": TIME, "n": n, "who": { "token": "ci" }, "namespaces": [namespace], "outcome": "refused" });
                LogFile::new(path.clone(), MAX_FILE_BYTES).write(entry);
                fs::read(&path).unwrap()
            };
            let first = write(1, "shop");
            let mut damaged = write(2, "bank").split_off(first.len());
            changes.iter().for_each(|(at, byte)| *at.get_mut(&mut damaged) = *byte);
            damaged.truncate(cut.map_or(usize::MAX, |cut| cut.index(damaged.len())));
            fs::write(&path, [first, damaged].concat()).unwrap();
            write(3, "shop");
            let of_shop = Filter { scope: Scope::Namespaces([model::Name::new("shop").unwrap()].into()), ..of_verb("") };
            let found = page(&path, &of_shop, None, 10).unwrap();
            prop_assert_eq!(numbers(&found), [3, 1]);
            let before = Position { offset, ..found.entries[0].older.parse().unwrap() };
            prop_assert!(page(&path, &of_verb(""), Some(before), 10).unwrap().entries.len() <= 3);
        }
    }
}
