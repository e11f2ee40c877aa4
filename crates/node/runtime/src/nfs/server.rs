//! Finds an NFS server, and checks that it answers.
//!
//! The kernel retries requests to a server that is gone, instead of reporting an error. It also creates the state of
//! only one server at a time, so a mount from such a server would delay those from others.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// The port of NFS version 4. Source: RFC 7530, section 3.1.
const PORT: u16 = 2049;

/// The time limit for a connection, and for an answer.
const ANSWER: Duration = Duration::from_secs(3);

/// The addresses of a connection to a server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    pub(super) server: IpAddr,
    pub(super) client: IpAddr,
}

/// Returns the first address of the server that answers, or the reason why there is none.
pub(super) fn find(server: &str) -> Result<Connection, String> {
    let addresses = (server, PORT).to_socket_addrs();
    let addresses =
        addresses.map_err(|error| format!("this node cannot find the address of {server}: {error}"))?;
    let mut reason = format!("{server} has no address");
    for address in addresses {
        match ask(address) {
            Ok(connection) => return Ok(connection),
            Err(error) => reason = format!("{} {}", address.ip(), explain(&error)),
        }
    }
    Err(reason)
}

/// Whether the server answers requests.
pub(super) fn answers(server: IpAddr) -> bool {
    ask((server, PORT).into()).is_ok()
}

fn explain(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock | ErrorKind::UnexpectedEof => {
            "does not answer".to_owned()
        }
        ErrorKind::ConnectionRefused => format!("has no NFS server on port {PORT}"),
        ErrorKind::Unsupported => "has no NFS version 4".to_owned(),
        _ => format!("cannot be reached: {error}"),
    }
}

/// Calls the procedure 0 of NFS version 4, which does nothing. Source: RFC 5531 and RFC 7530, section 15.1.
fn ask(address: SocketAddr) -> io::Result<Connection> {
    /// Marks the last fragment of a message.
    const LAST: u32 = 1 << 31;
    const ID: u32 = 0x7768_6172;
    // Call, RPC version, program, its version, procedure, and twice an empty authentication.
    const CALL: [u32; 10] = [ID, 0, 2, 100_003, 4, 0, 0, 0, 0, 0];
    const PROGRAM_MISMATCH: u32 = 2;

    let mut stream = TcpStream::connect_timeout(&address, ANSWER)?;
    stream.set_read_timeout(Some(ANSWER))?;
    stream.set_write_timeout(Some(ANSWER))?;
    let words = [LAST | size_of_val(&CALL) as u32].into_iter().chain(CALL);
    stream.write_all(&words.flat_map(u32::to_be_bytes).collect::<Vec<u8>>())?;
    // Length, id, reply, accepted or denied, an empty authentication of two words, and the result.
    let mut answer = [0; 7 * size_of::<u32>()];
    stream.read_exact(&mut answer)?;
    let word = |index: usize| u32::from_be_bytes(std::array::from_fn(|byte| answer[index * 4 + byte]));
    match (word(1), word(3), word(6)) {
        (ID, 0, PROGRAM_MISMATCH) => Err(ErrorKind::Unsupported.into()),
        (ID, ..) => Ok(Connection { server: address.ip(), client: stream.local_addr()?.ip() }),
        _ => Err(io::Error::other("its answer is not one of NFS")),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Returns the result of asking a server that answers a call with these words.
    fn asked(answer: &'static [u32]) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut call = [0; 44];
            stream.read_exact(&mut call).unwrap();
            assert_eq!(
                (&call[..4], &call[12..20]),
                (&[0x80, 0, 0, 40][..], &[0, 0, 0, 2, 0, 1, 0x86, 0xa3][..])
            );
            stream
                .write_all(&answer.iter().copied().flat_map(u32::to_be_bytes).collect::<Vec<u8>>())
                .unwrap();
        });
        let asked = ask(address).map(|connection| assert!(connection.client.is_loopback()));
        server.join().unwrap();
        asked.map_err(|error| explain(&error))
    }

    #[test]
    fn answers_distinguish_servers_with_and_without_version_4() {
        const ID: u32 = 0x7768_6172;
        assert_eq!(asked(&[24 | 1 << 31, ID, 1, 0, 0, 0, 0]), Ok(()));
        assert_eq!(
            asked(&[32 | 1 << 31, ID, 1, 0, 0, 0, 2, 3, 3]),
            Err("has no NFS version 4".to_owned()),
            "only version 3"
        );
        assert_eq!(asked(&[]), Err("does not answer".to_owned()), "the connection was closed");
        let other = asked(&[0x4854_5450; 7]).unwrap_err();
        assert!(other.ends_with("its answer is not one of NFS"), "{other}");
    }

    #[test]
    fn a_free_port_has_no_server() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // An open connection keeps the port from other tests.
        let _open = (TcpStream::connect(address).unwrap(), listener.accept().unwrap());
        drop(listener);
        assert_eq!(explain(&ask(address).unwrap_err()), "has no NFS server on port 2049");
    }
}
