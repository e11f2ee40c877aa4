//! The connection to a replica, with or without TLS.

use std::{
    io::ErrorKind,
    task::{Context, Waker},
};

use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::client::{Stream, poll_bytes};

pub(crate) trait Socket: Stream {
    fn tcp(&self) -> &TcpStream;

    /// Whether the runtime has seen neither data nor the end of the stream. Data is discarded.
    fn is_silent(&mut self) -> bool;
}

impl Socket for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }

    fn is_silent(&mut self) -> bool {
        self.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

impl Socket for TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }

    /// Reads through TLS, because session tickets are no data.
    fn is_silent(&mut self) -> bool {
        poll_bytes(self, &mut Context::from_waker(Waker::noop())).is_pending()
    }
}
