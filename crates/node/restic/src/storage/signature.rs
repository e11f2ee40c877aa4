//! AWS Signature Version 4. Only the required headers are signed, because proxies change others.

use bytes::Bytes;
use http::Request;
use http::header::InvalidHeaderValue;
use ring::hmac;
use rustic_core::jiff::Timestamp;

use crate::objects::hash;

pub(super) struct Keys {
    pub(super) access: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

impl Keys {
    /// Signs a request whose path and query are in canonical form: encoded, and sorted by name.
    pub(super) fn sign(
        &self,
        request: &mut Request<Bytes>,
        region: &str,
        now: Timestamp,
    ) -> Result<(), InvalidHeaderValue> {
        let hex = |content: &[u8]| hash(content).to_hex().to_string();
        let (method, uri, payload) = (request.method(), request.uri(), hex(request.body()));
        let host = uri.authority().map(ToString::to_string).unwrap_or_default();
        let (path, query) = (uri.path(), uri.query().unwrap_or_default());
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let mut headers = vec![("host", &host), ("x-amz-content-sha256", &payload), ("x-amz-date", &time)];
        headers.extend(self.token.iter().map(|token| ("x-amz-security-token", token)));
        let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let names = Vec::from_iter(headers.iter().map(|(name, _)| *name)).join(";");
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}");
        let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(canonical.as_bytes()));
        let mut key = format!("AWS4{}", self.secret).into_bytes();
        for part in scope.split('/').chain([text.as_str()]) {
            key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
        }
        let signature: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        let access = &self.access;
        let proof = format!(
            "AWS4-HMAC-SHA256 Credential={access}/{scope}, SignedHeaders={names}, Signature={signature}"
        );
        for (name, value) in headers.into_iter().chain([("authorization", &proof)]) {
            request.headers_mut().insert(name, value.parse()?);
        }
        Ok(())
    }

    /// Removes the credentials from a text of the server.
    pub(super) fn redact(&self, text: String) -> String {
        let secrets =
            self.token.iter().chain([&self.secret, &self.access]).filter(|secret| !secret.is_empty());
        secrets.fold(text, |text, secret| text.replace(secret, "***"))
    }
}
