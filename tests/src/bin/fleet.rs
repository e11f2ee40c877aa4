//! Interactive virtual machines. `cargo run -p tests --bin fleet [COUNT]` starts a cluster. `cargo run -p tests --bin
//! fleet debian [COUNT]` starts hosts with systemd, on which wharf's package is installed. Both need root, and the
//! files that `tests/run` creates.
//!
//! Each input line begins with the number of a machine: `2 wharf get nodes` runs a command there, `2 kill` cuts its
//! power, and `2 boot` starts it again. The machines stop at the end of the input.

use std::{
    io::{self, BufRead, Write},
    time::{Duration, Instant},
};

use tests::vm::{Fleet, Machine, Packaged};

/// The time limit for each input line.
const LIMIT: Duration = Duration::from_secs(600);

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let count = arguments.last().and_then(|count| count.parse().ok());
    let began = Instant::now();
    if arguments.first().is_some_and(|kind| kind == "debian") {
        let hosts = Packaged::start(count.unwrap_or(1));
        println!("the hosts are there after {:?}", began.elapsed());
        return play(hosts.machines());
    }
    let fleet = Fleet::start(count.unwrap_or(3));
    println!("the machines are a cluster after {:?}", began.elapsed());
    print!("{}", fleet.ok(1, "get nodes"));
    play(fleet.machines())
}

fn play(machines: &[Machine]) -> io::Result<()> {
    for line in io::stdin().lock().lines() {
        let line = line?;
        let (number, script) = line.split_once(' ').unwrap_or_default();
        let machine = number.parse::<usize>().ok().and_then(|number| machines.get(number.checked_sub(1)?));
        match (machine, script) {
            (Some(machine), "kill") => machine.kill(),
            (Some(machine), "boot") => machine.boot(),
            (Some(machine), "reboot") => machine.reboot(LIMIT),
            (Some(machine), script) => {
                let ran = machine.run_within(LIMIT, script);
                print!("{}", ran.output);
                println!("exit code {}", ran.code);
            }
            (None, _) => println!("a machine's number, and what to run there, or kill, boot or reboot"),
        }
        io::stdout().flush()?;
    }
    Ok(())
}
