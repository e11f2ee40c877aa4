//! Replicas of restricted namespaces on agents that cannot restrict them.

use manager::{Request, RequestId};
use store::TrustChange;

use super::{Test, assert_contains};
use crate::spec::key;

#[test]
fn older_agents_get_the_replicas_of_deployers_but_not_those_of_ci() {
    let mut test = Test::new(0);
    test.run("hello n1 memory=1000Mi level=19");
    let (namespace, service) = (key("b").namespace, Some(key("b").name));
    let request = Request::Trust(TrustChange::Restrict { namespace, service });
    let event = test.script.cluster.request(1, RequestId(1_000), request);
    test.script.cluster.deliver(1, vec![event]);
    test.run("apply # a; apply # b; advance 10s");
    assert_eq!([test.placed("a"), test.placed("b")], ["1@1:n1", ""]);
    assert_contains(&test.waiting_on("b"), "an agent older than");
    test.join(1);
    assert_eq!([test.placed("a"), test.placed("b")], ["1@1:n1"; 2]);
}
