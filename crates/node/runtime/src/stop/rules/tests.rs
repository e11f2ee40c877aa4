use super::*;

const PATIENCE_MS: u64 = 5_000;

/// Parses processes: `PID<PARENT REACTION`. A shell has the word `sh`, followed by its foreground commands, by `|PID` for
/// readers, by `traps-term` and by `moved` if it sleeps in another place than before. All have the same age, except those that are `young`.
fn tree(text: &str) -> Tree {
    let process = |line: &str| {
        let mut words = line.split_whitespace();
        let (pid, parent) = words.next().unwrap().split_once('<').unwrap();
        let reaction = match words.next().unwrap() {
            "handles" => Reaction::Handles,
            "default" => Reaction::Default,
            "ignores" => Reaction::Ignores,
            other => panic!("{other}"),
        };
        let more: Vec<&str> = words.collect();
        let shell = more.contains(&"sh").then(|| Shell {
            on_sigterm: if more.contains(&"traps-term") { Reaction::Handles } else { reaction },
            foreground: more.iter().filter_map(|pid| pid.parse().ok()).map(id).collect(),
            readers: more.iter().filter_map(|pid| pid.strip_prefix('|')?.parse().ok()).map(id).collect(),
            position: (!more.contains(&"running")).then(|| more.contains(&"moved").to_string()),
        });
        let age_ms = if more.contains(&"young") { 1_000 } else { 60_000 };
        Process { id: id(pid.parse().unwrap()), parent: parent.parse().unwrap(), reaction, shell, age_ms }
    };
    Tree(text.split(", ").map(process).collect())
}

fn id(pid: i32) -> ProcessId {
    ProcessId { pid, start: pid as u64 }
}

/// The stop signal of these tests, which differs from all that the rules send by themselves.
const SIGNAL: i32 = libc::SIGUSR1;

fn words(next: &Next) -> String {
    let verb = |signal| match signal {
        SIGNAL => "signal",
        libc::SIGSTOP => "suspend",
        libc::SIGCONT => "resume",
        libc::SIGTERM => "terminate",
        libc::SIGKILL => "kill",
        other => panic!("signal {other}"),
    };
    let signals = next.signals.iter().map(|(id, signal)| format!("{} {}", verb(*signal), id.pid));
    let withheld = (next.effect == StopEffect::Withheld).then(|| "withheld".to_owned());
    let again = next.again_at_ms.map(|at| format!("again at {at}"));
    signals.chain(withheld).chain(again).collect::<Vec<_>>().join(", ")
}

/// The init is process 1 and the main process 2, unless process 1 is the main process itself.
fn rules(kind: First, preparation_ms: u64) -> Rules {
    let main = if kind == First::Main { 1 } else { 2 };
    Rules::new(
        Progress::new(SIGNAL, kind, id(1), id(main)),
        Timing { preparation_ms, patience_ms: PATIENCE_MS },
    )
}

fn check_with(mut rules: Rules, looks: &[(u64, &str, &str)]) {
    for (now_ms, processes, expected) in looks {
        assert_eq!(words(&rules.look(*now_ms, &tree(processes))), *expected, "{processes} at {now_ms}");
    }
}

fn check(kind: First, looks: &[(u64, &str, &str)]) {
    check_with(rules(kind, 0), looks);
}

#[test]
fn a_program_gets_the_signal_once_and_its_children_get_none_whatever_its_disposition() {
    for (reaction, first_look) in [
        ("handles", "signal 1"),
        ("default", "signal 1, again at 100"),
        ("ignores", "signal 1, again at 100"),
    ] {
        let (with_workers, alone) =
            (format!("1<0 {reaction}, 2<1 handles, 3<1 default"), format!("1<0 {reaction}"));
        check(First::Main, &[(0, &with_workers, first_look), (100, &with_workers, ""), (9_000, &alone, "")]);
    }
    // Sent to the init, which forwards it.
    check(First::Follows, &[(0, "1<0 handles, 2<1 handles, 3<2 handles", "signal 1")]);
}

#[test]
fn a_signal_counts_as_handled_if_any_look_has_shown_that() {
    let effects = |first: &str, second: &str| {
        let mut rules = rules(First::Main, 0);
        [(0, first), (100, second)].map(|(now_ms, processes)| rules.look(now_ms, &tree(processes)).effect)
    };
    assert_eq!(effects("1<0 default", "1<0 default"), [StopEffect::Ignored; 2]);
    assert_eq!(effects("1<0 default", "1<0 handles"), [StopEffect::Ignored, StopEffect::Handled]);
    assert_eq!(effects("1<0 handles", "1<0 default"), [StopEffect::Handled; 2]);
}

#[test]
fn a_shell_without_a_handler_is_suspended_and_ends_after_its_program() {
    let waiting = "1<0 default sh 2, 2<1 handles, 3<2 handles";
    check(
        First::Main,
        &[
            (0, waiting, "suspend 1, again at 10"),
            (10, waiting, "signal 2"),
            (9_000, waiting, ""),
            (9_500, "1<0 default sh", "kill 1, resume 1"),
        ],
    );
    for kind in [First::Waits, First::Follows] {
        let nested = "1<0 handles, 2<1 default sh 3, 3<2 default sh 4, 4<3 handles";
        check(
            kind,
            &[
                (0, nested, "suspend 2, again at 10"),
                (10, nested, "suspend 3, again at 20"),
                (20, nested, "signal 4"),
                (30, "1<0 handles, 2<1 default sh 3, 3<2 default sh", "terminate 3, resume 3"),
                (40, "1<0 handles, 2<1 default sh", "terminate 2, resume 2"),
            ],
        );
    }
}

#[test]
fn the_reader_of_a_pipe_gets_the_signal_only_if_it_outlasts_its_writer() {
    let (both, reader) = ("1<0 default sh 2 |3, 2<1 handles, 3<1 default", "1<0 default sh, 3<1 handles");
    check(
        First::Main,
        &[
            (0, both, "suspend 1, again at 10"),
            (10, both, "signal 2"),
            (3_000, reader, "again at 3100"),
            (4_000, reader, "signal 3"),
        ],
    );
}

#[test]
fn a_shell_that_changes_just_before_its_suspension_is_resumed() {
    for changed in ["1<0 handles", "1<0 handles sh"] {
        check(
            First::Main,
            &[(0, "1<0 default sh", "suspend 1, again at 10"), (10, changed, "signal 1, resume 1")],
        );
    }
}

#[test]
fn the_foreground_command_of_a_shell_that_defers_its_trap_gets_the_signal() {
    let waiting = "1<0 handles sh 2, 2<1 handles, 3<2 default";
    check(
        First::Main,
        &[
            (0, waiting, "signal 1, again at 100"),
            (100, "1<0 handles sh 2 running, 2<1 handles", "again at 200"),
            (200, waiting, "signal 2"),
            // The trap runs now, and its own commands get no signal.
            (300, "1<0 handles sh 5 moved, 5<1 default", ""),
        ],
    );
}

#[test]
fn a_shell_that_runs_its_trap_is_left_to_forward_the_signal() {
    check(
        First::Main,
        &[(0, "1<0 handles sh, 2<1 handles", "signal 1"), (9_000, "1<0 handles sh, 2<1 handles", "")],
    );
    // Its background command looks like one in the foreground.
    check(
        First::Main,
        &[
            (0, "1<0 handles sh 2, 2<1 handles", "signal 1, again at 100"),
            (100, "1<0 handles sh 2 3, 2<1 handles, 3<1 default", "again at 200"),
            (9_000, "1<0 handles sh 2 moved, 2<1 default", "again at 18000"),
        ],
    );
    // The trap removes itself.
    check(
        First::Main,
        &[(0, "1<0 handles sh, 2<1 handles", "signal 1"), (5, "1<0 default sh, 2<1 handles", "")],
    );
}

#[test]
fn a_command_has_time_to_end_if_it_is_a_short_job_or_an_init_may_have_signalled_it() {
    let job = "1<0 handles sh 2, 2<1 handles young";
    check(
        First::Main,
        &[(0, job, "signal 1, again at 100"), (100, job, "again at 5000"), (5_000, job, "signal 2")],
    );
    let group = "1<0 handles, 2<1 handles sh 3, 3<2 handles";
    check(
        First::Follows,
        &[(0, group, "signal 1, again at 100"), (100, group, "again at 5000"), (5_000, group, "signal 3")],
    );
}

#[test]
fn an_entrypoint_finishes_its_preparation_and_its_program_then_gets_the_signal() {
    check_with(
        rules(First::Main, 10_000),
        &[
            (0, "1<0 default sh 2, 2<1 handles", "withheld, again at 100"),
            (7_000, "1<0 default sh 3, 3<1 default", "withheld, again at 7100"),
            (8_000, "1<0 default", "again at 9000"),
            (9_000, "1<0 handles", "signal 1"),
        ],
    );
    // bash always catches SIGINT, the stop signal of PostgreSQL, and continues if its command succeeds.
    let initializing = "1<0 handles, 2<1 handles sh 3, 3<2 handles";
    check_with(
        rules(First::Waits, 10_000),
        &[
            (0, initializing, "signal 2, again at 100"),
            (100, initializing, "withheld, again at 200"),
            (200, "1<0 handles, 2<1 handles", "again at 1200"),
            (1_200, "1<0 handles, 2<1 handles", "signal 2"),
        ],
    );
}

#[test]
fn a_program_that_was_taken_for_a_preparation_gets_the_signal_afterwards() {
    let waiting = "1<0 default sh 2, 2<1 handles";
    check_with(
        rules(First::Main, 10_000),
        &[
            (9_950, waiting, "withheld, again at 10000"),
            (10_000, waiting, "suspend 1, again at 10010"),
            (10_010, waiting, "signal 2"),
        ],
    );
    check_with(rules(First::Main, 10_000), &[(0, "1<0 handles, 2<1 default sh", "signal 1")]);
}

#[test]
fn an_orphan_whose_parent_may_have_forwarded_the_signal_has_time_to_end() {
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 handles sh, 3<2 handles, 4<2 default", "signal 2"),
            (10, "1<0 handles, 3<1 default, 4<1 default", "again at 1010"),
            (1_010, "1<0 handles, 3<1 default, 4<1 handles", "signal 4, again at 5010"),
            (5_010, "1<0 handles, 3<1 handles", "signal 3"),
        ],
    );
}

#[test]
fn other_orphans_get_the_signal_as_soon_as_the_main_process_has_ended() {
    // `npm start` behaves like this: npm forwards the signal to its shell only.
    check(
        First::Waits,
        &[
            (
                0,
                "1<0 handles, 2<1 handles, 3<2 default sh 4, 4<3 handles, 5<1 handles, 6<5 handles",
                "signal 2",
            ),
            (5, "1<0 handles, 2<1 handles, 4<1 handles, 5<1 handles, 6<5 handles", ""),
            (9, "1<0 handles, 4<1 handles, 5<1 handles, 6<5 handles", "signal 4, signal 5"),
        ],
    );
}

#[test]
fn another_agent_continues_where_the_first_has_ended() {
    let after = |mut first: Rules, processes: &str| {
        first.look(0, &tree(processes));
        let saved = serde_json::from_slice(&serde_json::to_vec(&first.progress).unwrap()).unwrap();
        Rules::new(saved, first.timing)
    };
    let master = "1<0 handles, 2<1 handles, 3<2 handles";
    check_with(
        after(rules(First::Waits, 0), master),
        &[(0, master, ""), (7, "1<0 handles, 3<1 handles", "again at 5007")],
    );
    let script = "1<0 handles sh 2, 2<1 handles";
    check_with(
        after(rules(First::Main, 0), script),
        &[(0, script, "again at 100"), (100, script, "signal 2")],
    );
    check_with(
        after(rules(First::Main, 10_000), script),
        &[(0, "1<0 handles", "again at 1000"), (1_000, "1<0 handles", "signal 1")],
    );
}

#[test]
fn a_shell_that_ignores_the_signal_is_ended_before_its_next_command() {
    let waiting = "1<0 ignores sh 2, 2<1 handles";
    check(
        First::Main,
        &[
            (0, waiting, "suspend 1, again at 10"),
            (10, waiting, "signal 2"),
            (20, "1<0 ignores sh, 3<1 ignores", "signal 3, kill 1, resume 1, again at 120"),
        ],
    );
    // A trap for SIGTERM or EXIT runs, and its commands get no signal.
    check(
        First::Main,
        &[
            (0, "1<0 ignores sh traps-term 2, 2<1 handles", "suspend 1, again at 10"),
            (10, "1<0 ignores sh traps-term", "terminate 1, resume 1"),
            (20, "1<0 ignores sh traps-term 3, 3<1 default", ""),
        ],
    );
}

#[test]
fn a_script_whose_commands_also_ignore_the_signal_continues() {
    check(
        First::Main,
        &[
            (0, "1<0 ignores sh 2, 2<1 ignores, 3<1 handles", "signal 2, signal 3, again at 100"),
            (5, "1<0 ignores sh", ""),
        ],
    );
}
