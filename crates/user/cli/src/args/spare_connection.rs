//! The connection that a command has opened before its real work, which then takes it over. Over SSH, a new one costs
//! three round trips.

use std::sync::{Arc, Mutex};

use client::{Client, Consistency};

#[derive(Clone, Debug, Default)]
pub(crate) struct Spare(Arc<Mutex<Option<(Consistency, Client)>>>);

impl Spare {
    pub fn put(&self, consistency: Consistency, client: Client) {
        self.0.lock().into_iter().for_each(|mut spare| *spare = Some((consistency, client.clone())));
    }

    pub fn take(&self, wanted: Consistency) -> Option<Client> {
        let (consistency, client) = self.0.lock().ok()?.take()?;
        (consistency == wanted).then_some(client)
    }
}
