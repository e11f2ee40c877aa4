//! Sockets that systemd keeps while a daemon restarts. Packets and connections wait in them for the next process.
//!
//! The unit needs `FileDescriptorStoreMax`. systemd closes the sockets when the unit is stopped.

use std::{
    net::{TcpListener, UdpSocket},
    os::fd::AsFd,
};

use listenfd::ListenFd;
use sd_notify::NotifyState;

const NAME: NotifyState<'_> = NotifyState::FdName("wharf");
/// Disables polling by systemd, which would close a stored socket that has an error.
const ALWAYS: NotifyState<'_> = NotifyState::Custom("FDPOLL=0");

/// The sockets of the previous process. A daemon keeps one for UDP and one for TCP.
#[derive(Debug, Default)]
pub struct KeptSockets {
    pub udp: Option<UdpSocket>,
    pub tcp: Option<TcpListener>,
}

impl KeptSockets {
    /// Takes the sockets from systemd. Must be called before the process has a second thread, because it changes the
    /// environment.
    pub fn take() -> KeptSockets {
        let (mut passed, mut kept) = (ListenFd::from_env(), KeptSockets::default());
        for index in 0..passed.len() {
            // A socket of the other kind is an error, and stays available.
            if let Ok(Some(udp)) = passed.take_udp_socket(index) {
                kept.udp = Some(udp);
            } else if let Ok(Some(tcp)) = passed.take_tcp_listener(index) {
                kept.tcp = Some(tcp);
            }
        }
        kept
    }

    /// Tells systemd to keep these sockets.
    pub fn keep(udp: &UdpSocket, tcp: &TcpListener) {
        let sockets = [udp.as_fd(), tcp.as_fd()];
        if let Err(error) = sd_notify::notify_with_fds(&[NotifyState::FdStore, NAME, ALWAYS], &sockets) {
            tracing::warn!(%error, "systemd cannot keep sockets; queries during a restart will be repeated");
        }
    }

    /// Closes these sockets, also those that systemd keeps.
    pub fn close(self) {
        super::tell(&[NotifyState::FdStoreRemove, NAME]);
    }
}
