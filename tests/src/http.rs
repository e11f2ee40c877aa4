//! Simple HTTP requests, each on a new connection, like with `curl`.

use std::{
    io::{Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the body of a response with status 200, or an error for any other result.
pub fn get(port: u16, path: &str) -> Result<String, String> {
    get_at(Ipv4Addr::LOCALHOST.into(), port, path)
}

/// Sends a request to another host.
pub fn get_at(host: IpAddr, port: u16, path: &str) -> Result<String, String> {
    get_within(TIMEOUT, SocketAddr::from((host, port)), path)
}

/// Sends a request with this timeout for the connection and for each part of the answer.
pub fn get_within(timeout: Duration, address: SocketAddr, path: &str) -> Result<String, String> {
    let mut stream =
        TcpStream::connect_timeout(&address, timeout).map_err(|error| format!("connect: {error}"))?;
    stream.set_read_timeout(Some(timeout)).map_err(|error| error.to_string())?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(|error| format!("write: {error}"))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map_err(|error| format!("read: {error}"))?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(|| format!("no answer: {answer:?}"))?;
    match head.starts_with("HTTP/1.1 200") {
        true => Ok(body.to_owned()),
        false => Err(head.lines().next().unwrap_or_default().to_owned()),
    }
}
