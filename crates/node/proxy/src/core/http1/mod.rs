//! HTTP/1.1 towards replicas: the bytes of requests, and the framing of responses (RFC 9112).
//!
//! hyper's client would do this too, but passes each message through channels. That costs a tenth of the proxy's
//! processor time. httparse does the parsing, and a property test compares the results with those of hyper.

pub(crate) mod request;
pub(crate) mod response;

/// A message that cannot be sent or understood. Its connection must not be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {0}")]
pub(crate) struct Invalid(&'static str);

impl From<Invalid> for std::io::Error {
    fn from(invalid: Invalid) -> std::io::Error {
        std::io::Error::new(std::io::ErrorKind::InvalidData, invalid)
    }
}
