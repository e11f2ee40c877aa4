//! Tests of certificates, tokens, permissions and encryption.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod handshakes;
mod permissions;
mod rotation;
mod routes;
mod sealing;
mod support;
mod tokens;
