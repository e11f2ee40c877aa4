//! A proxy of HTTP/1.1 that adds faults, and the rule of Amazon S3 about signed headers.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

/// The treatment of one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// Limits the speed of the request and of its response.
    Slow { bytes_per_second: u32 },
    /// Answers with this status and HTML, as load balancers do.
    Status(u16),
    /// Closes the connection in the middle of the request.
    CutOff,
    /// Answers requests with this method with an error of S3, and forwards the others.
    Error { method: &'static str, status: u16, code: &'static str, message: &'static str },
    /// Refuses a PUT without `Content-MD5`, as AWS does with Object Lock. The server verifies the value.
    ObjectLock,
    /// Answers with 307, as AWS does for a new bucket.
    Redirect(SocketAddr),
}

impl Fault {
    /// Returns the status, further header lines and the body, unless the server is to answer the request.
    fn answer(self, head: &[String]) -> Option<(u16, String, String)> {
        let error = |code: &str, message: &str| {
            format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>")
        };
        let mut words = head.first()?.split(' ');
        let asked = words.next()?;
        let has_checksum = head.iter().any(|line| line.to_lowercase().starts_with("content-md5:"));
        if let Some(name) = unsigned_header(head) {
            return Some((403, String::new(), error("AccessDenied", &format!("{name} is not signed"))));
        }
        match self {
            Fault::Status(status) => Some((status, String::new(), "<html>Sorry</html>".into())),
            Fault::Error { method, status, code, message } => {
                (asked == method).then(|| (status, String::new(), error(code, message)))
            }
            Fault::ObjectLock => (asked == "PUT" && !has_checksum)
                .then(|| (400, String::new(), error("InvalidRequest", "Object Lock needs a checksum"))),
            Fault::Redirect(target) => {
                let location = format!("Location: http://{target}{}\r\n", words.next()?);
                Some((307, location, error("TemporaryRedirect", "Use the other endpoint")))
            }
            Fault::None | Fault::Slow { .. } | Fault::CutOff => None,
        }
    }
}

/// Returns a header that Amazon wants signed, and that the signature omits. MinIO and Garage accept some of these.
fn unsigned_header(head: &[String]) -> Option<String> {
    let signed = head.iter().find_map(|line| line.split_once("SignedHeaders=")?.1.split(',').next())?;
    let mut names = head.iter().filter_map(|line| Some(line.split_once(':')?.0.to_lowercase()));
    names.find(|name| {
        let is_required = matches!(name.as_str(), "host" | "content-md5")
            || name.starts_with("x-amz-") && name != "x-amz-content-sha256";
        is_required && !signed.split(';').any(|signed| signed == name)
    })
}

/// Listens until the process ends.
#[derive(Clone, Debug)]
pub struct Proxy {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    faults: Vec<Fault>,
    requests: usize,
}

impl Proxy {
    /// Starts without faults. Port 0 chooses a free port.
    pub fn start(listen: SocketAddr, server: SocketAddr) -> Proxy {
        let listener = TcpListener::bind(listen).expect("a free port");
        let proxy = Proxy { address: listener.local_addr().expect("an address"), state: Arc::default() };
        let shared = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = shared.clone();
                thread::spawn(move || proxy.serve(&client, server));
            }
        });
        proxy
    }

    /// Returns the URL of the bucket.
    pub fn url(&self) -> String {
        format!("http://{}/{}", self.address, crate::BUCKET)
    }

    /// Applies these faults to all further requests, in rotation. An empty list ends the faults.
    pub fn inject(&self, faults: &[Fault]) {
        self.state.lock().faults = faults.to_vec();
    }

    /// Returns the number of requests so far.
    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }

    fn next_fault(&self) -> Fault {
        let mut state = self.state.lock();
        state.requests += 1;
        state.requests.checked_rem(state.faults.len()).map_or(Fault::None, |index| state.faults[index])
    }

    /// Serves one request, after which the server closes the connection.
    fn serve(&self, mut client: &TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        let head: Vec<String> =
            (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length =
            head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let (length, fault) = (length.unwrap_or(0), self.next_fault());
        if let Some((status, headers, body)) = fault.answer(&head) {
            io::copy(&mut reader.take(length), &mut io::sink())?;
            return write!(client, "HTTP/1.1 {status} Fault\r\n{headers}Connection: close\r\n\r\n{body}");
        }
        let mut server = TcpStream::connect(server)?;
        write!(server, "{}\r\nConnection: close\r\n\r\n", head.join("\r\n"))?;
        if fault == Fault::CutOff {
            copy(reader.take(length / 2), &server, fault)?;
            return client.shutdown(Shutdown::Both);
        }
        // A server can refuse a request before it has read the body.
        let mut body = reader.take(length);
        copy(&mut body, &server, fault).or_else(|_| copy(body, io::sink(), fault))?;
        copy(&server, client, fault)
    }
}

fn copy(mut from: impl Read, mut to: impl Write, fault: Fault) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..length])?;
        if let Fault::Slow { bytes_per_second } = fault {
            thread::sleep(Duration::from_secs(length as u64) / bytes_per_second);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsigned_checksum_is_refused() {
        let status = |signed: &str| {
            let proof = format!("Authorization: AWS4-HMAC-SHA256 SignedHeaders={signed}, Signature=0");
            let head = ["PUT /a HTTP/1.1", "Host: s3.test", "Content-MD5: a", &proof].map(str::to_owned);
            Fault::None.answer(&head).map(|(status, ..)| status)
        };
        assert_eq!(status("host"), Some(403));
        assert_eq!(status("content-md5;host"), None);
    }
}
