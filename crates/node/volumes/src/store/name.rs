//! The names of the directories of volumes.

use std::fmt;
use std::str::FromStr;

use crate::error::Error;

/// The name of the directory of one copy of a volume, such as `shop.db-data.1.0000000000abc`. It has to be unique on
/// the node for all time: callers end it with the id of the copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CopyName(String);

impl CopyName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for CopyName {
    type Err = Error;

    fn from_str(text: &str) -> Result<CopyName, Error> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        // 255 is the limit of file systems. Names with a leading dot belong to the store.
        if (1..=255).contains(&text.len()) && !text.starts_with('.') && text.bytes().all(is_plain) {
            return Ok(CopyName(text.to_owned()));
        }
        Err(Error::Name { name: text.to_owned() })
    }
}

impl fmt::Display for CopyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
