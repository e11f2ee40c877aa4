use super::*;

/// Parses processes: `PID<PARENT REACTION`, and for a shell `waits PID` with the program that it waits for. All have
/// the same age, except those that are `young`. The trap of a shell `exits` or `returns`.
fn tree(text: &str) -> Tree {
    let process = |line: &str| {
        let mut words = line.split_whitespace();
        let (pid, parent) = words.next().unwrap().split_once('<').unwrap();
        let reaction = match words.next().unwrap() {
            "handles" => Reaction::Handles,
            "dies" => Reaction::Dies,
            "ignores" => Reaction::Ignores,
            other => panic!("{other}"),
        };
        let more: Vec<&str> = words.collect();
        let foreground = more.iter().filter_map(|pid| pid.parse().ok()).collect();
        let age_ms = if more.contains(&"young") { 1_000 } else { 60_000 };
        Process {
            id: id(pid.parse().unwrap()),
            parent: parent.parse().unwrap(),
            reaction,
            is_script: more.contains(&"waits"),
            trap: [("exits", Trap::MayExit), ("returns", Trap::Returns)]
                .into_iter()
                .find_map(|(word, trap)| more.contains(&word).then_some(trap)),
            foreground,
            age_ms,
        }
    };
    Tree(text.split(", ").filter(|line| !line.is_empty()).map(process).collect())
}

fn id(pid: i32) -> ProcessId {
    ProcessId { pid, start: pid as u64 }
}

fn words(next: &Next) -> String {
    let sent = [
        ("suspend", &next.suspend),
        ("signal", &next.signal),
        ("terminate", &next.terminate),
        ("abort", &next.abort),
        ("resume", &next.resume),
    ];
    let signal =
        sent.into_iter().flat_map(|(verb, ids)| ids.iter().map(move |id| format!("{verb} {}", id.pid)));
    let kill = next.kill.then(|| "kill".to_owned());
    let again = next.again_at_ms.map(|at| format!("again at {at}"));
    signal.chain(kill).chain(again).collect::<Vec<_>>().join(", ")
}

/// Checks a sequence of looks. The init is process 1 and the main process 2, unless process 1 is the main process
/// itself.
fn check(kind: First, looks: &[(u64, &str, &str)]) {
    let main = if kind == First::Main { 1 } else { 2 };
    let mut rules = Rules::begin(Progress::new(15, kind, id(1), id(main)), 5_000);
    for (now_ms, processes, expected) in looks {
        assert_eq!(words(&rules.look(*now_ms, &tree(processes))), *expected, "{processes} at {now_ms}");
    }
}

#[test]
fn a_program_behind_a_shell_gets_the_signal_once_the_shell_is_dead() {
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 dies waits 3, 3<2 handles", "signal 2"),
            (5, "1<0 handles, 3<1 handles", "signal 3"),
            (9, "1<0 handles, 3<1 handles", ""),
        ],
    );
}

#[test]
fn workers_get_no_signal_while_their_master_handles_it() {
    let master = "1<0 handles, 2<1 handles, 3<2 handles, 4<2 dies";
    check(First::Waits, &[(0, master, "signal 2"), (900, master, "")]);
    // This also holds for a master behind a shell.
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 dies waits 3, 3<2 handles, 4<3 handles", "signal 2"),
            (5, "1<0 handles, 3<1 handles, 4<3 handles", "signal 3"),
            (900, "1<0 handles, 3<1 handles, 4<3 handles", ""),
        ],
    );
}

#[test]
fn a_child_whose_parent_may_have_passed_the_signal_on_has_time_to_end() {
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 handles, 3<2 handles, 4<2 dies", "signal 2"),
            (10, "1<0 handles, 3<1 handles, 4<1 dies", "again at 1010"),
            (500, "1<0 handles, 3<1 handles", "again at 1010"),
            (1010, "1<0 handles, 3<1 handles", "signal 3"),
        ],
    );
}

#[test]
fn a_grandchild_behind_a_dead_shell_needs_no_pause() {
    // `npm start` behaves like this: npm forwards the signal to its shell only.
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 handles, 3<2 dies waits 4, 4<3 handles", "signal 2"),
            (5, "1<0 handles, 2<1 handles, 4<1 handles", ""),
            (9, "1<0 handles, 4<1 handles", "signal 4"),
        ],
    );
}

#[test]
fn daemons_started_before_get_the_signal_after_the_main_process() {
    let daemons = "3<1 handles, 4<3 handles, 5<1 dies";
    let with_main = format!("1<0 handles, 2<1 dies, {daemons}");
    let without = format!("1<0 handles, {daemons}");
    check(First::Waits, &[(0, &with_main, "signal 2"), (5, &without, "signal 3, signal 5")]);
}

#[test]
fn a_shell_with_a_trap_does_not_cost_the_grace_period() {
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 handles waits 3, 3<2 handles, 4<3 dies", "signal 2, signal 3"),
            // The trap runs now, and its own commands get no signal.
            (5, "1<0 handles, 2<1 handles waits 5, 5<2 dies", ""),
        ],
    );
    // A background program is left to the trap.
    check(First::Waits, &[(0, "1<0 handles, 2<1 handles, 3<2 handles", "signal 2")]);
}

#[test]
fn a_job_of_a_shell_with_a_trap_may_end_by_itself() {
    let working = "1<0 handles, 2<1 handles waits 3, 3<2 dies young";
    check(
        First::Waits,
        &[
            (0, working, "signal 2, again at 5000"),
            (900, "1<0 handles, 2<1 handles waits 4, 4<2 dies young", ""),
        ],
    );
    check(First::Waits, &[(0, working, "signal 2, again at 5000"), (5_000, working, "signal 3")]);
}

#[test]
fn children_get_the_signal_in_place_of_a_process_that_ignores_it() {
    check(
        First::Waits,
        &[
            (0, "1<0 handles, 2<1 ignores, 3<2 handles, 4<3 handles", "signal 3"),
            (5, "1<0 handles, 2<1 ignores, 5<2 dies", "signal 5"),
            (9, "1<0 handles, 2<1 ignores", ""),
        ],
    );
}

#[test]
fn a_shell_whose_end_ends_the_container_gets_the_signal_last() {
    check(
        First::Follows,
        &[
            (
                0,
                "1<0 handles, 2<1 dies waits 3, 3<2 dies waits 4, 4<3 handles",
                "suspend 2, suspend 3, signal 4",
            ),
            (5, "1<0 handles, 2<1 dies waits 3, 3<2 dies", "suspend 2, signal 3, resume 3"),
            (9, "1<0 handles, 2<1 dies", "signal 2, resume 2"),
        ],
    );
    // Sent to the init, which forwards it.
    check(First::Follows, &[(0, "1<0 handles, 2<1 handles, 3<2 handles", "signal 1")]);
}

#[test]
fn a_protected_first_process_is_killed_after_what_it_had_started() {
    check(First::Main, &[(0, "1<0 dies", "kill")]);
    check(
        First::Main,
        &[
            (0, "1<0 dies, 2<1 handles", "signal 2"),
            (5, "1<0 dies, 3<1 dies", "again at 1005"),
            (1005, "1<0 dies, 3<1 dies", "signal 3, kill"),
        ],
    );
}

#[test]
fn a_protected_shell_begins_no_further_command_while_its_program_has_the_grace_period() {
    let waiting = "1<0 dies waits 2, 2<1 handles";
    check(
        First::Main,
        &[
            (0, waiting, "suspend 1, signal 2"),
            (900, waiting, "suspend 1"),
            (950, "1<0 dies", "suspend 1, kill"),
        ],
    );
}

#[test]
fn a_first_process_with_a_handler_is_not_killed() {
    check(First::Main, &[(0, "1<0 handles, 2<1 handles", "signal 1"), (900, "1<0 handles, 2<1 handles", "")]);
    check(First::Main, &[(0, "1<0 ignores, 2<1 handles", "signal 2"), (900, "1<0 ignores", "")]);
}

#[test]
fn another_agent_continues_without_signalling_twice() {
    let mut first = Rules::begin(Progress::new(15, First::Waits, id(1), id(2)), 5_000);
    let alive = tree("1<0 handles, 2<1 handles, 3<2 handles");
    assert_eq!(words(&first.look(0, &alive)), "signal 2");
    let saved = serde_json::to_vec(&first.progress).unwrap();
    let mut next = Rules::resume(serde_json::from_slice(&saved).unwrap(), 5_000);
    assert_eq!(words(&next.look(0, &alive)), "");
    assert_eq!(words(&next.look(7, &tree("1<0 handles, 3<1 handles"))), "again at 1007");
    // A process that the agent has not seen before may have got the signal, too.
    let mut late = Rules::resume(first.progress, 5_000);
    assert_eq!(words(&late.look(3, &tree("1<0 handles, 3<1 handles"))), "again at 1003");
}

#[test]
fn a_shell_that_ignores_the_signal_is_ended_before_its_next_command() {
    let waiting = "1<0 ignores waits 2, 2<1 handles, 3<1 ignores";
    check(
        First::Main,
        &[
            (0, waiting, "suspend 1, signal 2"),
            (5, waiting, "suspend 1"),
            (9, "1<0 ignores waits, 3<1 ignores", "abort 1"),
        ],
    );
    // A trap for SIGTERM or EXIT runs, and its commands get no signal.
    check(
        First::Main,
        &[
            (0, "1<0 ignores exits waits 2, 2<1 dies", "suspend 1, signal 2"),
            (5, "1<0 ignores exits", "terminate 1, resume 1"),
            (9, "1<0 ignores exits waits 3, 3<1 dies", ""),
        ],
    );
}

#[test]
fn a_script_whose_program_also_ignores_the_signal_is_left_alone() {
    check(
        First::Main,
        &[(0, "1<0 ignores waits 2, 2<1 ignores, 3<1 handles", "signal 3"), (5, "1<0 ignores", "")],
    );
}

#[test]
fn a_loop_whose_trap_returns_is_suspended_before_its_program_gets_the_signal() {
    let waiting = "1<0 handles returns waits 2, 2<1 dies";
    check(First::Main, &[(0, waiting, "signal 1, again at 5000"), (5_000, waiting, "suspend 1, signal 2")]);
}
