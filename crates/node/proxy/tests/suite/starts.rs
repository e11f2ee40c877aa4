//! Replicas that count as ready, but are still starting or waking.

use model::Millis;

use crate::{setup::Setup, wire::eventually};

#[test]
fn a_post_waits_until_its_port_opens_while_another_route_is_served() {
    let mut setup = Setup::new();
    setup.service.signal = Some(model::Signal::Requests(1));
    setup.add_route("shop.test", "/other");
    let other = setup.listeners[&1].try_clone().unwrap();
    let closed = setup.refuse_connections(1);
    setup.listeners.insert(1, other);
    let mut waiting = setup.client();
    waiting.post();
    eventually(vec![Ok(1_000)], || Vec::from_iter(setup.proxy.loads().into_iter().map(|it| it.thousandths)));

    let mut client = setup.client();
    client.ask("GET /other", "");
    setup.accept(1).serve();
    assert_eq!(client.status(), 200);

    rustix::net::listen(&closed, 1).unwrap();
    setup.listeners.insert(1, closed.into());
    let mut replica = setup.accept(1);
    assert_eq!(replica.message().1, "order");
    replica.reply(200, "");
    assert_eq!(waiting.status(), 200);
    setup.expect_responses(&[(1, 2, 0)]);
}

#[test]
fn a_port_that_stays_closed_fails_the_request_after_its_wait() {
    let mut setup = Setup::new();
    let _closed = setup.refuse_connections(1);
    setup.change(|route| route.timeouts.hold = Millis(50));
    assert_eq!(setup.client().ask("GET /", "").status(), 502);
    setup.expect_responses(&[(1, 1, 1)]);
}

fn sleeping() -> Setup {
    let mut setup = Setup::new();
    setup.service.sleep_after = Some(Millis::from_secs(3_600));
    setup.apply();
    setup
}

fn answer(setup: &Setup, status: u16) {
    let mut replica = setup.accept(1);
    replica.message();
    replica.send(&format!("HTTP/1.1 {status} X\nContent-Length: 0\nConnection: close\n\n"));
}

#[test]
fn a_get_is_repeated_after_status_503_until_the_wake_has_ended() {
    let setup = sleeping();
    let mut client = setup.client();
    client.ask("GET /", "");
    [503, 503, 200].into_iter().for_each(|status| answer(&setup, status));
    assert_eq!(client.status(), 200);
    client.ask("GET /", "");
    answer(&setup, 503);
    assert_eq!(client.status(), 503);
}

#[test]
fn status_503_reaches_the_client_of_a_post_and_of_a_watched_rollout() {
    let setup = sleeping();
    let mut client = setup.client();
    client.post();
    answer(&setup, 503);
    assert_eq!(client.status(), 503);
    // The wake goes on.
    client.ask("GET /", "");
    [503, 200].into_iter().for_each(|status| answer(&setup, status));
    assert_eq!(client.status(), 200);

    let mut setup = sleeping();
    setup.service.is_watched = true;
    setup.apply();
    let mut client = setup.client();
    client.ask("GET /", "");
    answer(&setup, 503);
    assert_eq!(client.status(), 503);
}
