//! The users in the secret of a route's basic authentication (RFC 7617).

use crate::{Values, value_set::UNNAMED};

/// The texts quote nothing, because their readers may not be allowed to read the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsersError {
    #[error("it has no users; store a password under each user's name, or lines of `user:password`")]
    Empty,
    #[error("entry {0} lacks the name or the password; write it as `user:password`")]
    Incomplete(usize),
    #[error("entry {0} is a damaged hash, or has a cost above 14; create it again with `htpasswd -nB`")]
    BadHash(usize),
    #[error("entry {0} has a zero byte, like a text in UTF-16; save the file as UTF-8")]
    Encoding(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: Vec<u8>,
    pub password: Vec<u8>,
    /// `None` if `password` is the password itself.
    pub hash: Option<Hash>,
}

/// The kinds of hashes that `htpasswd` writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Bcrypt,
    Apr1,
    Sha1,
}

/// Returns the users of a secret that has a password for each key, or one value with lines of `user:password`.
pub fn credentials(values: &Values) -> Result<Vec<User>, UsersError> {
    let entries: Vec<Vec<u8>> = match values.get(UNNAMED) {
        Some(text) => {
            let text = text.0.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text.0);
            let lines = text.split(|byte| *byte == b'\n').map(without_line_end);
            lines.flat_map(|line| line.split(|byte| *byte == b'\r')).map(<[u8]>::to_vec).collect()
        }
        None => values
            .iter()
            .map(|(user, password)| [user.as_bytes(), b":", without_line_end(&password.0)].concat())
            .collect(),
    };
    let mut found = Vec::new();
    for (entry, number) in entries.iter().zip(1..).filter(|(entry, _)| !entry.trim_ascii().is_empty()) {
        let trimmed = user(entry.trim_ascii(), number)?;
        // A space at the end is usually an accident, but can be part of a password.
        if trimmed.hash.is_none() && entry.trim_ascii() != entry {
            found.push(user(entry, number)?);
        }
        found.push(trimmed);
    }
    if found.is_empty() { Err(UsersError::Empty) } else { Ok(found) }
}

fn without_line_end(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

fn user(entry: &[u8], number: usize) -> Result<User, UsersError> {
    if entry.contains(&0) {
        return Err(UsersError::Encoding(number));
    }
    let colon = entry.iter().position(|byte| *byte == b':').filter(|at| (1..entry.len() - 1).contains(at));
    let colon = colon.ok_or(UsersError::Incomplete(number))?;
    let password = &entry[colon + 1..];
    let text = String::from_utf8_lossy(password);
    let hash = match Vec::from_iter(text.split('$'))[..] {
        ["", "apr1", salt, sum] if salt.len() <= 8 && sum.len() == 22 => Some(Hash::Apr1),
        ["", "2a" | "2b" | "2y", cost, rest] if matches!(cost.parse(), Ok(4..=14_u8)) && rest.len() == 53 => {
            Some(Hash::Bcrypt)
        }
        [sum] if sum.starts_with("{SHA}") && sum.len() == 33 => Some(Hash::Sha1),
        ["", "apr1" | "2a" | "2b" | "2y", _, ..] => return Err(UsersError::BadHash(number)),
        _ if text.starts_with("{SHA}") => return Err(UsersError::BadHash(number)),
        _ => None,
    };
    Ok(User { name: entry[..colon].to_vec(), password: password.to_vec(), hash })
}
