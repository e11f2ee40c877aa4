//! The dashboard: web pages that show what is wrong in a cluster, and why.
//!
//! It is a client like the command line. It has no state, no permissions and no API of its own: each page is a function
//! from a [`visit::Visit`] to HTML, which makes its calls with the credentials of the user. Start at `pages`, then at
//! `page`.

pub mod pages;

mod actions;

pub mod charts;
pub mod layout;
pub mod page;
pub mod session;
pub mod urls;
pub mod visit;
pub mod widgets;

pub mod access;
pub mod assets;

pub use pages::router;
