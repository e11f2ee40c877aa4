//! A user's login at a registry.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::header::HeaderValue;

/// A user name and a password, or an identity token as Docker's `config.json` stores one.
///
/// `Debug` does not show the password.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credentials {
    /// [`Credentials::IDENTITY_TOKEN`] if `password` is an identity token.
    pub username: String,
    pub password: String,
}

impl Credentials {
    /// The user name that marks an identity token: an OAuth2 refresh token that the registry's token server issued.
    pub const IDENTITY_TOKEN: &str = "<token>";

    pub(crate) fn identity_token(&self) -> Option<&str> {
        (self.username == Credentials::IDENTITY_TOKEN).then_some(&self.password)
    }

    /// The value of an `Authorization` header (RFC 7617).
    pub(crate) fn basic(&self) -> HeaderValue {
        basic(&self.username, &self.password)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

/// The value of an `Authorization` or `Proxy-Authorization` header for Basic authentication. Logs do not show it.
pub(crate) fn basic(username: &str, password: &str) -> HeaderValue {
    let encoded = STANDARD.encode(format!("{username}:{password}"));
    let mut value = HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 fits into a header");
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_basic_authentication_as_in_the_rfc_and_hides_it() {
        let credentials = Credentials { username: "Aladdin".into(), password: "open sesame".into() };
        assert_eq!(credentials.basic(), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        assert_eq!(format!("{:?}", credentials.basic()), "Sensitive");
        assert_eq!(format!("{credentials:?}"), "Credentials { username: \"Aladdin\", .. }");
    }
}
