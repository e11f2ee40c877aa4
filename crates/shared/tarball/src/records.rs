//! The records of PAX extended headers that affect unpacking.

use crate::pax::{number, time};
use crate::sparse::{Sparse, pairs};
use crate::{Extent, Rules};

/// The records that affect unpacking.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) path: Option<Vec<u8>>,
    pub(crate) link: Option<Vec<u8>>,
    pub(crate) size: Option<u64>,
    pub(crate) uid: Option<u64>,
    pub(crate) gid: Option<u64>,
    pub(crate) mtime: Option<(i64, u32)>,
    pub(crate) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    pub(crate) sparse: Option<Sparse>,
}

impl Records {
    /// Returns `None` if a record is malformed. In images, an empty value resets a record, as POSIX specifies.
    pub(crate) fn parse(bytes: &[u8], rules: Rules) -> Option<Records> {
        let mut records = Records::default();
        for record in crate::pax::records(bytes) {
            let (key, value) = record?;
            records.apply(key, value, rules)?;
        }
        Some(records)
    }

    fn apply(&mut self, key: &[u8], value: &[u8], rules: Rules) -> Option<()> {
        if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
            self.xattrs.push((name.to_vec(), value.to_vec()));
            return Some(());
        }
        if let Some(field) = key.strip_prefix(b"GNU.sparse.") {
            return self.apply_sparse(field, value);
        }
        let given = !value.is_empty() || rules == Rules::Backup;
        match key {
            b"path" => self.path = given.then(|| value.to_vec()),
            b"linkpath" => self.link = given.then(|| value.to_vec()),
            b"size" => self.size = if given { Some(number(value)?) } else { None },
            b"uid" => self.uid = if given { Some(number(value)?) } else { None },
            b"gid" => self.gid = if given { Some(number(value)?) } else { None },
            b"mtime" => self.mtime = if given { Some(time(value)?) } else { None },
            // Access and change times, owner names and vendor-specific records do not affect unpacking.
            _ => {}
        }
        Some(())
    }

    fn apply_sparse(&mut self, field: &[u8], value: &[u8]) -> Option<()> {
        let sparse = self.sparse.get_or_insert_default();
        match field {
            b"name" => sparse.name = Some(value.to_vec()),
            b"major" => sparse.version[0] = number(value),
            b"minor" => sparse.version[1] = number(value),
            b"size" | b"realsize" => sparse.real_size = number(value)?,
            // Version 0.1: the whole map in one record.
            b"map" => {
                let numbers: Option<Vec<u64>> = value.split(|byte| *byte == b',').map(number).collect();
                sparse.map = Some(pairs(&numbers?)?);
            }
            // Version 0.0: one record for each number.
            b"offset" => {
                let extent = Extent { offset: number(value)?, length: 0 };
                sparse.map.get_or_insert_default().push(extent);
            }
            b"numbytes" => sparse.map.as_mut()?.last_mut()?.length = number(value)?,
            _ => {}
        }
        Some(())
    }
}
