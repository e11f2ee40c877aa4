//! A limit on the IP addresses to which a client connects.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use hyper::Uri;
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use crate::{ConnectError, origin};

/// Decides about each address after the name is resolved, so that changing DNS answers cannot bypass it. With a proxy,
/// it sees only the address of the proxy.
#[derive(Clone)]
pub struct AddressFilter(Arc<dyn Fn(IpAddr) -> bool + Send + Sync>);

impl AddressFilter {
    pub fn new(allows: impl Fn(IpAddr) -> bool + Send + Sync + 'static) -> AddressFilter {
        AddressFilter(Arc::new(allows))
    }

    /// Connects to the first allowed address of a host that answers. No packet is sent to the others.
    pub(crate) async fn connect(&self, uri: &Uri, limit: Duration) -> Result<TcpStream, ConnectError> {
        let failed = |error: io::Error| ConnectError::Tcp { server: origin::name(uri), source: error.into() };
        let resolved = lookup_host((origin::host(uri), origin::port(uri))).await.map_err(failed)?;
        let allowed: Vec<SocketAddr> = resolved.filter(|address| self.0(address.ip())).collect();
        let mut error = ConnectError::Forbidden(origin::name(uri));
        for address in &allowed {
            // One unreachable address must not use all the time.
            error = match timeout(limit / allowed.len() as u32, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => failed(error),
                Err(_) => ConnectError::Timeout(limit),
            };
        }
        Err(error)
    }
}

impl fmt::Debug for AddressFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddressFilter").finish_non_exhaustive()
    }
}
