//! Jobs beside Swarm's replicated jobs, and the cost of idle schedules.
//!
//! Each time lasts from the start of the command that creates a job until the control plane reports its success. Both
//! orchestrators run `true` of busybox with the same limits, and at most [`CONCURRENCY`] containers at a time.

use std::time::{Duration, Instant, UNIX_EPOCH};

use tests::Cluster;

use crate::{
    cases::Orchestrator,
    fleet::processor_time,
    image::{self, Image},
    swarm::{self, Swarm},
    wharf::Wharf,
};

pub(crate) const CONCURRENCY: u32 = 10;
/// The numbers of completions, and how many times each is measured per round.
const CASES: [(u32, usize); 2] = [(1, 5), (500, 1)];
/// Swarm should take this many times as long as wharf.
const TARGET_RATIO: f64 = 10.0;
const SCHEDULES: usize = 1_000;
/// The kernel counts processor time in steps of 10 ms, so a short period would show nothing.
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// The pause before a measurement, in which the work of the previous step ends.
const SETTLE: Duration = Duration::from_secs(2);

/// An orchestrator with jobs. [`Orchestrator::remove`] also removes a job.
pub(crate) trait RunsJobs: Orchestrator {
    /// Creates the job `bench`, and returns when all its completions have succeeded.
    fn complete(&mut self, completions: u32);
}

pub(crate) fn run(rounds: usize) -> Result<(), String> {
    crate::needs("busybox-static's busybox", image::BUSYBOX.as_ref())?;
    let image = Image::make();
    // The orchestrators run one after the other.
    let (name, ours) = measure(&mut Wharf::start(&image), rounds);
    let theirs = swarm::is_installed().then(|| measure(&mut Swarm::start(&image), rounds));
    println!();
    for (index, (completions, _)) in CASES.into_iter().enumerate() {
        print!("{completions:>3} x true, until the result: {name} {:.1?}", ours[index]);
        if let Some((name, times)) = &theirs {
            let ratio = times[index].as_secs_f64() / ours[index].as_secs_f64();
            let verdict = if ratio >= TARGET_RATIO { "met" } else { "missed" };
            print!("   {name} {:.1?}   {ratio:.1}x, aim {TARGET_RATIO}x: {verdict}", times[index]);
        }
        println!();
    }
    if theirs.is_none() {
        println!("to compare with Docker Swarm: apt-get install docker.io (it need not be running)");
    }
    measure_schedules(Wharf::start(&image).cluster());
    Ok(())
}

/// Returns the name of the orchestrator, and the median time of each case.
fn measure(system: &mut impl RunsJobs, rounds: usize) -> (String, [Duration; CASES.len()]) {
    let name = system.name();
    eprintln!("measuring {name}");
    let medians = CASES.map(|(completions, per_round)| {
        let mut times = Vec::new();
        for _ in 0..rounds * per_round {
            std::thread::sleep(SETTLE);
            let began = Instant::now();
            system.complete(completions);
            times.push(began.elapsed());
            system.remove();
        }
        times.sort();
        eprintln!("  {completions} completions: {times:.1?}");
        times[times.len() / 2]
    });
    (name, medians)
}

/// Returns a job of wharf that runs `true`. `more` contains additional lines of the spec.
pub(crate) fn manifest(name: &str, more: &str) -> String {
    format!(
        "\
apiVersion: wharf/v1
kind: Job
metadata: {{name: {name}}}
spec:
  image: {}
  command: [/bin/busybox, 'true']
  resources: {{memory: 16Mi, pids: 64}}
{more}",
        image::NAME
    )
}

fn measure_schedules(cluster: &Cluster) {
    println!("\nprocessor time in {IDLE_PERIOD:?}");
    print_idle_time(cluster, 0);
    // No schedule is due for the next eleven hours.
    let hour = (UNIX_EPOCH.elapsed().expect("a time").as_secs() / 3_600 + 12) % 24;
    let job = |number| {
        manifest(&format!("idle-{number}"), &format!("  schedule: '{} {hour} * * *'\n", number % 60))
    };
    for chunk in (0..SCHEDULES).map(job).collect::<Vec<_>>().chunks(100) {
        let applied = cluster.apply("idle", &chunk.join("---\n"));
        assert_eq!(applied.code, 0, "{applied:#?}");
    }
    assert_eq!(cluster.ok(&["get", "jobs", "-o", "name"]).lines().count(), SCHEDULES);
    print_idle_time(cluster, SCHEDULES);
}

fn print_idle_time(cluster: &Cluster, schedules: usize) {
    std::thread::sleep(SETTLE);
    let pids = ["server", "agent"].map(|daemon| cluster.daemons(daemon)[0]);
    let before = pids.map(processor_time);
    std::thread::sleep(IDLE_PERIOD);
    let after = pids.map(processor_time);
    println!("{schedules:>5} schedules: server {:?}, agent {:?}", after[0] - before[0], after[1] - before[1]);
}
