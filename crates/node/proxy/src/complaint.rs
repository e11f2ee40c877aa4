//! The last sign that a setting contradicts what a load balancer or a replica does. Only connections can show that.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const LIFETIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Complaint(Mutex<Option<(Instant, String)>>);

impl Complaint {
    pub fn raise(&self, text: String) {
        *self.0.lock() = Some((Instant::now(), text));
    }

    pub fn current(&self) -> Option<String> {
        self.0.lock().clone().filter(|(at, _)| at.elapsed() < LIFETIME).map(|(_, text)| text)
    }
}
