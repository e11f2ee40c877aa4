//! The consent of a user to older images on databases that newer ones have changed. Start at [`Client::with_consent`].

use model::Downgrades;
use proto::{
    reason::{holders, reason},
    v1,
};

use crate::Client;

#[derive(Clone, Debug, Default)]
pub struct Consent {
    pub given: Downgrades,
    /// Puts a question to a person, and returns whether they agree.
    pub ask: Option<fn(&str) -> bool>,
}

impl Client {
    pub async fn undo_with_consent(
        &mut self,
        request: v1::UndoRequest,
    ) -> Result<tonic::Response<v1::UndoResponse>, tonic::Status> {
        let send = |mut client: Client, downgrades| {
            let request = v1::UndoRequest { downgrades, ..request.clone() };
            async move { client.undo(request).await }
        };
        self.with_consent(send).await
    }

    /// Sends a deploy or an undo with [`Client::downgrades`]. After a refusal, it asks for more consent, and sends again.
    pub async fn with_consent<T, F: Future<Output = Result<T, tonic::Status>>>(
        &mut self,
        send: impl Fn(Client, Option<v1::Downgrades>) -> F,
    ) -> Result<T, tonic::Status> {
        loop {
            let status = match send(self.clone(), Some((&self.downgrades.given).into())).await {
                Err(status) if reason(&status) == Some(v1::Reason::NeedsDowngrade) => status,
                result => return result,
            };
            let services = holders(&status);
            let question = format!(
                "The newer image of {} may have changed its database, and the older one may fail on it or damage it.\n\
                 Start the older image all the same?",
                model::listing::first_few(&services, 10)
            );
            let is_new = services.iter().any(|service| !self.downgrades.given.names(service));
            if !is_new || !self.downgrades.ask.is_some_and(|ask| ask(&question)) {
                return Err(status);
            }
            services.iter().for_each(|service| self.downgrades.given.add(service));
        }
    }
}
