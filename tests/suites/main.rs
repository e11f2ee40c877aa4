//! The tests of the whole program and of the repository. ../README.md describes them.

mod architecture;
mod one_machine;
mod several_hosts;
mod several_servers;
mod upgrade;
mod virtual_machine;
