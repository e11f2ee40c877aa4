//! The hashes of passwords that `htpasswd` writes. Source: "Password Formats" in the manual of the Apache HTTP server.

use base64::{Engine, engine::general_purpose::STANDARD};
use md5::{Digest as _, Md5};
use model::basic_auth::Hash;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use subtle::ConstantTimeEq;

/// Whether a password has this hash. It can take a second.
pub(crate) fn verify(kind: Hash, hash: &str, password: &[u8]) -> bool {
    let computed = match kind {
        Hash::Bcrypt => return bcrypt::verify(password, hash).unwrap_or(false),
        Hash::Sha1 => format!("{{SHA}}{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password))),
        Hash::Apr1 => apr1(password, hash.split('$').nth(2).unwrap_or_default()),
    };
    computed.as_bytes().ct_eq(hash.as_bytes()).into()
}

/// The MD5 variant of crypt(3), with Apache's prefix.
fn apr1(password: &[u8], salt: &str) -> String {
    const ALPHABET: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    /// The bytes of the sum, from the least significant one of the printed number.
    const ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
    let alternate = Md5::digest([password, salt.as_bytes(), password].concat());
    let mut input = [password, b"$apr1$", salt.as_bytes()].concat();
    input.extend(alternate.iter().cycle().take(password.len()));
    let bits = (0..usize::BITS - password.len().leading_zeros()).map(|bit| password.len() >> bit & 1);
    input.extend(bits.map(|bit| if bit == 1 { 0 } else { password[0] }));
    let sum = (0..1_000).fold(Md5::digest(input), |sum, round| {
        let (first, last) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round % 3 == 0 { "" } else { salt };
        Md5::digest([first, salt.as_bytes(), if round % 7 == 0 { &[] } else { password }, last].concat())
    });
    let number = u128::from_le_bytes(ORDER.map(|index| sum[index]));
    let digits = (0..22).map(|digit| char::from(ALPHABET[(number >> (6 * digit)) as usize % 64]));
    format!("$apr1${salt}${}", String::from_iter(digits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_the_password_of_each_kind_of_hash() {
        for (kind, hash) in [
            (Hash::Bcrypt, "$2y$05$LdVmgFJXMH/cljQ6aN45huQVwvPTPRDXDrRxaYkfINabGWKn0thq2"),
            (Hash::Apr1, "$apr1$qmPDVJ15$zappXERtj8T714yJbs.kd1"),
            (Hash::Sha1, "{SHA}zNktil/Z2OZYj1TuhevHHchq4k8="),
        ] {
            let accepted = ["a password of some length", "another", ""]
                .map(|given| verify(kind, hash, given.as_bytes()));
            assert_eq!(accepted, [true, false, false], "{hash}");
        }
    }
}
