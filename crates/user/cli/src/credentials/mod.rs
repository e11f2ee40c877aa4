//! Sources of keys and passwords: files, the logins of Docker, and the terminal.

pub mod docker_logins;
pub mod hidden_input;
pub mod key_files;
