//! Recognizes the files of databases, by their names and their first bytes. Start at [`recognize`].
//!
//! This is a guess. A false match costs a question before a downgrade, and a missed database may be damaged by one.

/// The number of bytes at the start of a file that can identify it.
pub const HEAD_BYTES: usize = 20;

/// The ends of the names of SQLite's journals, which damage any database but their own. The first two can have data.
pub const JOURNALS: [&str; 3] = ["-wal", "-journal", "-shm"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Marks the folder of PostgreSQL, MySQL, MariaDB or MongoDB, which is never part of a project's code.
    ServerMarker,
    /// Marks the folder of another server, or of an embedded store.
    Marker,
    /// A whole database. It can have [`JOURNALS`].
    File,
    /// A database that its program keeps in memory, and saves when it stops.
    Snapshot,
}

const SERVER_MARKERS: [&str; 4] = ["PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger"];

const MARKERS: [&str; 9] = [
    "KEYREGISTRY",        // Badger
    "node.lock",          // Elasticsearch, OpenSearch
    "format_version.txt", // ClickHouse
    "meta.properties",    // Kafka
    "schema.DAT",         // RabbitMQ
    "neostore",           // Neo4j
    "queries.active",     // Prometheus
    "flock.lock",         // VictoriaMetrics
    "raft_state.json",    // Qdrant
];

/// The beginnings of markers that continue with a number: of LevelDB, RocksDB and Pebble, of Lucene, and of Cassandra.
const NUMBERED_MARKERS: [&str; 3] = ["MANIFEST-", "segments_", "CommitLog-"];

/// Those of SQLite, H2, DuckDB, Bolt, LMDB, redb, CouchDB, SQL Server, Firebird and Redis.
const EXTENSIONS: [&str; 16] = [
    "db", "db3", "sqlite", "sqlite3", "sqlitedb", "duckdb", "ddb", "bolt", "boltdb", "mdb", "redb", "couch",
    "mdf", "ldf", "fdb", "aof",
];

/// The signatures of SQLite, Bolt, Redis and Valkey, with their offsets.
const SIGNATURES: [(usize, &[u8], Kind); 4] = [
    (0, b"SQLite format 3\0", Kind::File),
    (16, b"\xed\xda\x0c\xed", Kind::File),
    (0, b"REDIS0", Kind::Snapshot),
    (0, b"VALKEY0", Kind::Snapshot),
];

/// Returns the kind of a regular file, or `None` if it is no sign of a database.
///
/// `head` returns up to [`HEAD_BYTES`] of its content, and is called only if the name says nothing.
pub fn recognize(name: &str, head: impl FnOnce() -> Vec<u8>) -> Option<Kind> {
    let is_numbered = |start: &&str| {
        name.strip_prefix(start).is_some_and(|rest| !rest.trim_end_matches(".log").contains('.'))
    };
    let extension = name.rsplit_once('.').map(|(_, extension)| extension);
    if SERVER_MARKERS.contains(&name) {
        Some(Kind::ServerMarker)
    } else if MARKERS.contains(&name) || NUMBERED_MARKERS.iter().any(is_numbered) {
        Some(Kind::Marker)
    } else if name == "dump.rdb" {
        Some(Kind::Snapshot)
    } else if extension.is_some_and(|extension| EXTENSIONS.contains(&extension)) && name != "Thumbs.db" {
        Some(Kind::File)
    } else {
        let head = head();
        let has =
            |offset: usize, signature| head.get(offset..).is_some_and(|rest| rest.starts_with(signature));
        SIGNATURES.iter().find(|(offset, signature, _)| has(*offset, signature)).map(|(.., kind)| *kind)
    }
}

/// Whether a name is that of a [`Kind::ServerMarker`].
pub fn marks_server(name: &str) -> bool {
    recognize(name, Vec::new) == Some(Kind::ServerMarker)
}

/// Returns the path of the database to which a journal belongs. `None` if the path is no journal.
pub fn of_journal(path: &str) -> Option<&str> {
    JOURNALS.iter().find_map(|end| path.strip_suffix(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_are_told_from_uploads_and_logs() {
        let bolt = [[0; 16].as_slice(), b"\xed\xda\x0c\xed"].concat();
        for (name, head, kind) in [
            ("PG_VERSION", b"17".as_slice(), Some(Kind::ServerMarker)),
            ("MANIFEST-000004", b"", Some(Kind::Marker)),
            ("segments_2f", b"", Some(Kind::Marker)),
            ("production.sqlite3", b"", Some(Kind::File)),
            ("app.mv.db", b"", Some(Kind::File)),
            ("state", b"SQLite format 3\0\x10\0", Some(Kind::File)),
            ("db", &bolt, Some(Kind::File)),
            ("dump.rdb", b"", Some(Kind::Snapshot)),
            ("cache.rdb", b"REDIS0012", Some(Kind::Snapshot)),
            ("stats.rdb", b"\0\0\x01", None),
            ("Thumbs.db", b"", None),
            ("segments_1.ts", b"", None),
            ("photo.jpg", b"\xff\xd8\xff", None),
            ("production.log", b"REDIS is down", None),
            ("MANIFEST.in", b"include", None),
            ("backup.sql", b"CREATE TABLE", None),
            ("app.db-wal", b"", None),
        ] {
            assert_eq!(recognize(name, || head.to_vec()), kind, "{name}");
        }
    }
}
