//! The dashboard: web pages that show what is wrong in a cluster, and why.
//!
//! It is a client like the command line. It has no state, no permissions and no API of its own: each page is a function
//! from a `Visit` to HTML, which makes its calls with the credentials of the user. Start at `pages`, then at
//! `page`.

mod pages;

mod actions;

mod charts;
mod layout;
mod page;
mod session;
mod urls;
mod visit;
mod widgets;

pub mod access;
mod assets;

use pages::router;
