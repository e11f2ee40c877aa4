//! A leader that learns of its successor in the middle of a step.

use manager::{Event, Request, RequestId};

use crate::{script::Script, spec::key};

#[test]
fn a_request_is_redirected_if_the_same_step_has_replaced_the_proposals_before_it() {
    let mut script = Script::new();
    for line in ["servers 3", "tick 30", "apply #1 web"] {
        script.line(line, line);
    }
    let old = script.cluster.leader().unwrap();
    for line in [&format!("cut {old}"), "scale #2 web 2", "scale #3 web 3"] {
        script.line(line, line);
    }
    let cluster = &mut script.cluster;
    let others = Vec::from_iter((1..=3).filter(|id| *id != old));
    for _ in 0..60 {
        others.iter().for_each(|id| cluster.deliver(*id, vec![Event::Tick]));
        cluster.settle();
    }
    assert!(cluster.members[&old].leads() && others.iter().any(|id| cluster.members[id].leads()));

    let late = std::mem::take(&mut cluster.dropped).into_iter().filter(|message| message.to == old);
    let mut events = Vec::from_iter(late.map(|message| Event::Peer { message, level: None }));
    events.push(cluster.request(old, RequestId(4), Request::Scale { service: key("web"), replicas: 4 }));
    cluster.printer.take();
    cluster.deliver(old, events);
    let output = cluster.printer.take();
    let answer = output.lines().find(|line| line.contains("answers #4")).unwrap();
    assert!(answer.contains("does not lead"), "{output}");
}
