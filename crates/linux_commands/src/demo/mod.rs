//! The built-in demo image, and the web server that runs in it.

pub mod hello;
pub mod image;
