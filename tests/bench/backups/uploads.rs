//! What the backups of rewritten files cost: the upload for PostgreSQL, and the index and the memory for 10 GB.

use std::process::Command;

use tests::application::compose::succeed;

use super::{PGBENCH, POSTGRES, Rig, measure};

/// A failover's backups begin this many seconds after each other.
const INTERVAL_S: u64 = 120;
/// They span two of PostgreSQL's checkpoints.
const ROUNDS: u64 = 5;
const ROWS: u64 = 2_200_000;
const TEXT: &str = "md5(random()::text) || md5(random()::text) || repeat(md5(random()::text), 3)";

/// Makes the updates of two minutes at once, and a backup with each program. Checkpoints come as every five minutes.
pub(super) fn measure_postgres(rig: &Rig<'_>) {
    let project = &rig.project;
    let sql = |text: &str| {
        project
            .ok(&format!("wharf exec shop/db -- /usr/lib/postgresql/15/bin/psql -U postgres -Atc \"{text}\""))
    };
    project.ok("wharf down -v --now --yes");
    project.write(POSTGRES);
    project.ok("wharf up -d --wait");
    sql(&format!("CREATE TABLE notes AS SELECT id, {TEXT} AS note FROM generate_series(1, {ROWS}) id"));
    ["ALTER TABLE notes ADD PRIMARY KEY (id)", "VACUUM", "CHECKPOINT"]
        .into_iter()
        .for_each(|it| drop(sql(it)));
    let update = format!("\\set id random(1, {ROWS})\nUPDATE notes SET note = {TEXT} WHERE id = :id");
    project.ok(&format!("wharf exec -i shop/db -- sh -c 'cat >/tmp/update' <<'END'\n{update}\nEND"));
    let data = rig.folder_with("postgresql.auto.conf");
    let back_up = || {
        measure(rig.wharf("backup now shop/rows"), "backup-worker");
        measure(rig.restic("backup .", &data), "/restic ");
    };
    let totals = || {
        let log = sql("SELECT pg_current_wal_lsn() - '0/0'").trim().parse().expect("a number");
        [rig.bucket.stored_bytes("wharf"), rig.bucket.stored_bytes("restic"), log]
    };
    back_up();
    let size = sql("SELECT pg_size_pretty(pg_database_size('postgres'))");
    println!("GB a day for PostgreSQL with {:16}{:>10}{:>10}{:>10}", size.trim(), "wharf", "restic", "log");
    for (case, rate) in
        [("1 update/s, at first", 1), ("50 updates/s, at first", 50), ("50 updates/s", 50), ("1 update/s", 1)]
    {
        let before = totals();
        for round in 1..=ROUNDS {
            project.ok(&format!("{PGBENCH} -n --file /tmp/update --transactions {}", rate * INTERVAL_S));
            if round * INTERVAL_S % 300 < INTERVAL_S {
                sql("CHECKPOINT");
            }
            back_up();
        }
        let per_day =
            |(after, before)| (after - before) as f64 * 86_400.0 / (ROUNDS * INTERVAL_S) as f64 / 1e9;
        let cells =
            totals().into_iter().zip(before).map(|pair: (u64, u64)| format!("{:>10.1}", per_day(pair)));
        println!("{case:45}{}", String::from_iter(cells));
    }
}

/// One file is rewritten all over, so that it ends as small blocks.
pub(super) fn measure_index(rig: &Rig<'_>) {
    let data = rig.folder_with("table1");
    let shell = |script: &str| drop(succeed(Command::new("sh").args(["-ec", script]).current_dir(&data)));
    let rewrite = |step: u64, text: &str| {
        let commands = format!("seq 0 {step} 9999000000 | sed 's/.*/pwrite -q -S {text} & 8/'");
        shell(&format!("{commands} | xfs_io large"));
    };
    shell("seq -f %0255.0f 39062500 >large");
    println!("10 GB in one file{:>32}{:>12}{:>12}", "backup", "upload", "index");
    let report = |case: &str| {
        let before = rig.bucket.stored_bytes("wharf");
        let took = measure(rig.wharf("backup now shop/data"), "backup-worker");
        let megabytes = [rig.bucket.stored_bytes("wharf") - before, rig.bucket.stored_bytes("wharf/index")];
        let [upload, index] = megabytes.map(|bytes| format!("{:.1} MB", bytes as f64 / 1e6));
        println!("{case:29}{took:>20}{upload:>12}{index:>12}");
    };
    report("first backup");
    rewrite(512 << 10, "65");
    report("a page of each chunk changed");
    rewrite(100 << 20, "66");
    report("96 pages changed");
    shell("rm large");
}
