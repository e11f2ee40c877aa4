//! The tasks of the streams of an HTTP/2 connection.

use std::{future::poll_fn, rc::Rc, task::Poll};

use super::Client;
use crate::{alarm::Alarm, worker::spawn_contained};

/// Runs each stream until its own response misses its deadline. The body cannot enforce that, because hyper does not
/// poll it while the client gives the stream no window.
#[derive(Clone)]
pub(super) struct Streams(pub Rc<Client>);

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let (client, mut stream) = (self.0.clone(), Box::pin(stream));
        let (mut alarm, mut deadline) = (Alarm::default(), None);
        spawn_contained(poll_fn(move |cx| {
            client.activity.latest_deadline.set(deadline);
            if stream.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            deadline = client.activity.latest_deadline.get();
            deadline.map_or(Poll::Pending, |deadline| alarm.poll_until(deadline, cx))
        }));
    }
}
