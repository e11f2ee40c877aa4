//! Security of a cluster: host certificates, tokens and permissions of users, encryption at rest, and the
//! certificates of routes.
//!
//! This crate uses no network and no clock, and only [`folder`] and [`key_file`] use files. Random numbers come from the
//! operating system. Times are arguments, and TLS configurations take a `TimeProvider`.
//!
//! Invariants:
//!
//! - The CA sets all names in a certificate. A certificate request contributes only a public key, and proves possession
//!   of the private key ([`ca`], [`key`]).
//! - A certificate identifies one node in one role of one cluster, and is parsed strictly ([`identity`],
//!   [`certificate`]).
//! - A CA rotation never locks out a host that takes part in it. A premature step is refused with the list of hosts
//!   that are not ready ([`bundle`]).
//! - Tokens are compared by hash in constant time, so a wrong token reveals nothing about the right one ([`token`]).
//! - Requests are denied unless a rule allows them, and the error names the missing permission ([`permissions`]).
//! - The key of the certificate on a disk is always on that disk as well ([`folder`]).
//! - A sealed record can only be opened at the position where it was sealed ([`seal`]).
//! - Keys and secrets are wiped when dropped, and no `Debug` implementation shows them.
//!
//! Hosts authenticate with certificates, people and CI jobs with access tokens. Tokens can be pasted, and revoked with
//! one write; the key of a certificate never leaves its host.
//!
//! # How a host joins
//!
//! 1. An admin creates a token: [`token::join::make`] returns the text for the host and the record for the cluster.
//! 2. The host parses it with [`token::join::JoinTokenText::parse`]. It connects to any server with
//!    [`tls::client_config`], without a certificate, and trusts only the CA that the token pins. It takes
//!    [`folder::IdentityFolder::next_key`], and sends a certificate request and the token.
//! 3. The server finds the record by the token's id, calls [`token::join::redeem`] and proposes the returned record. It
//!    answers with the certificate from [`ca::CertificateAuthority::sign`] and the [`bundle::TrustBundle`].
//! 4. The host stores the bundle, then the certificate ([`folder::IdentityFolder::store_bundle`],
//!    [`folder::IdentityFolder::install`]). From now on it presents the certificate and trusts the CAs in the bundle.
//!    At [`validity::Validity::renews_at`] it requests the next certificate, for a new key, over such a connection.
//!
//! Start reading at [`identity`], then [`ca`] and [`tls`]; for encryption at rest, at [`seal`].

pub mod backup;
pub mod bundle;
pub mod ca;
pub mod certificate;
pub mod folder;
mod hex;
pub mod identity;
pub mod key;
pub mod key_file;
mod pem;
pub mod permissions;
mod random;
pub mod routes;
pub mod seal;
pub mod tls;
pub mod token;
pub mod tunnel_key;
pub mod validity;
pub mod web;

pub use random::RandomError;
