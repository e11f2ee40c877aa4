//! Decides what receivers are told about problems and deploys, and when. Pure: `server/src/leader/notifications` stores
//! and sends the messages.
//!
//! - [`delivery`]: the outbox of one receiver, and the time of the next attempt. Start reading there.
//! - [`survey`]: the problems and deploys of one moment. `plan`: which message is due.
//! - [`formats`]: the request for each kind of receiver. `text`: its words. [`answer`]: the meaning of the response.
//! - [`mail`]: the same for e-mail.

pub mod delivery;
mod plan;
pub mod survey;

pub mod answer;
#[cfg(test)]
mod examples;
pub mod formats;
pub mod mail;
mod text;
