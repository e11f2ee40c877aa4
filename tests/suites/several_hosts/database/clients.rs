//! Clients of PostgreSQL, which run outside of the cluster and remember what the database has acknowledged.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
};

use tests::cluster::{CommandOutput, output_of};

pub const PASSWORD: &str = "correct-horse";

/// A database, and the unpacked Debian system with the programs that use it.
#[derive(Clone, Debug)]
pub struct Database {
    pub root: PathBuf,
    pub address: SocketAddr,
}

#[derive(Clone, Debug, Default)]
pub struct Acknowledged {
    /// The number of transactions of pgbench.
    pub transactions: u64,
    /// The numbers in the table `receipts`.
    pub receipts: BTreeSet<u64>,
    /// Failed transactions and closed connections.
    pub failures: Vec<String>,
}

impl Database {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let (host, port) = (self.address.ip(), self.address.port());
        // A connection to a replica that has moved gets no answer. The kernel still answers for a frozen one.
        let target = format!(
            "host={host} port={port} user=postgres password={PASSWORD} connect_timeout=30 keepalives_idle=2 \
             keepalives_interval=1 tcp_user_timeout=10000"
        );
        let mut command = Command::new("chroot");
        command.arg(&self.root).arg(format!("/usr/lib/postgresql/15/bin/{program}")).args(args).arg(target);
        command
    }

    pub fn pgbench(&self, args: &[&str]) -> CommandOutput {
        output_of(&mut self.command("pgbench", args))
    }

    pub fn sql(&self, statement: &str) -> Result<String, String> {
        let output = output_of(&mut self.command("psql", &["-XqAt", "-c", statement]));
        if output.code == 0 { Ok(output.stdout.trim().to_owned()) } else { Err(output.stderr) }
    }

    /// Checks that no transaction is there in part, and that none of these is missing.
    pub fn verify(&self, what: &str, acknowledged: &Acknowledged) {
        let sql = |statement| self.sql(statement).unwrap_or_else(|error| panic!("{what}: {error}"));
        let sums = sql(
            "SELECT (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers), \
             (SELECT sum(bbalance) FROM pgbench_branches), (SELECT coalesce(sum(delta), 0) FROM pgbench_history)",
        );
        assert_eq!(sums.split('|').collect::<BTreeSet<_>>().len(), 1, "{what} has the sums {sums}");
        let transactions: u64 = sql("SELECT count(*) FROM pgbench_history").parse().expect("a number");
        let expected = acknowledged.transactions;
        assert!(transactions >= expected, "{what} has {transactions} of {expected} transactions");
        let receipts = sql("SELECT number FROM receipts");
        let receipts: BTreeSet<u64> = receipts.lines().map(|line| line.parse().expect("a number")).collect();
        let lost: Vec<_> = acknowledged.receipts.difference(&receipts).collect();
        assert!(lost.is_empty(), "{what} lacks the receipts {lost:?}");
    }
}

/// pgbench, and one long session that writes numbered receipts and requests checkpoints. Both end when this is dropped.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    database: Database,
    acknowledged: Mutex<Acknowledged>,
    has_ended: AtomicBool,
}

impl Load {
    pub fn start(database: Database) -> Load {
        let shared = Arc::new(Shared { database, acknowledged: Mutex::default(), has_ended: false.into() });
        let spawn = |client: fn(&Shared)| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || client(&shared))
        };
        Load { threads: vec![spawn(Shared::run_pgbench), spawn(Shared::write_receipts)], shared }
    }

    pub fn acknowledged(&self) -> Acknowledged {
        self.shared.acknowledged().clone()
    }

    pub fn end(self) -> Acknowledged {
        let shared = Arc::clone(&self.shared);
        drop(self);
        shared.acknowledged().clone()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Relaxed);
        let panics = self.threads.drain(..).filter_map(|client| client.join().err()).count();
        assert!(panics == 0 || thread::panicking(), "a client has panicked");
    }
}

impl Shared {
    fn acknowledged(&self) -> MutexGuard<'_, Acknowledged> {
        self.acknowledged.lock().expect("no client has panicked")
    }

    fn goes_on(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed)
    }

    fn fail(&self, reason: String) {
        self.acknowledged().failures.push(reason);
        // Like any client, these do not reconnect in a busy loop.
        thread::sleep(std::time::Duration::from_millis(200));
    }

    fn run_pgbench(&self) {
        while self.goes_on() {
            let run = self.database.pgbench(&["--no-vacuum", "--client=4", "--rate=200", "--time=5"]);
            let count =
                |line: &str| line.strip_prefix("number of transactions actually processed: ")?.parse().ok();
            self.acknowledged().transactions += run.stdout.lines().find_map(count).unwrap_or(0_u64);
            if run.code != 0 || !run.stdout.contains("number of failed transactions: 0 ") {
                self.fail(run.stderr);
            }
        }
    }

    fn write_receipts(&self) {
        let mut numbers = 1_u64..;
        while self.goes_on() {
            let mut command = self.database.command("psql", &["-XqAt", "-v", "ON_ERROR_STOP=1"]);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut session = command.spawn().expect("psql starts");
            let mut input = session.stdin.take().expect("a pipe");
            let mut answers = BufReader::new(session.stdout.take().expect("a pipe")).lines();
            for number in numbers.by_ref().take_while(|_| self.goes_on()) {
                let pause =
                    if number % 20 == 0 { "CHECKPOINT" } else { "DO 'BEGIN PERFORM pg_sleep(0.02); END'" };
                let sent =
                    writeln!(input, "{pause}; INSERT INTO receipts VALUES ({number}) RETURNING number;");
                if sent.is_err() || answers.next().and_then(Result::ok) != Some(number.to_string()) {
                    break;
                }
                self.acknowledged().receipts.insert(number);
            }
            drop(input);
            let ended = session.wait_with_output().expect("psql ends");
            if !ended.status.success() {
                self.fail(String::from_utf8_lossy(&ended.stderr).into_owned());
            }
        }
    }
}
