//! Reads a folder with its subfolders as the values of a config or secret.

use std::{fs, io, path::Path};

use model::{
    Values,
    value_set::{MAX_KEY_BYTES, MAX_SET_BYTES, is_key},
};

use super::read_limited;

/// Returns all files by their relative paths, and a key for each empty subfolder. Links are followed.
pub fn read(folder: &Path) -> Result<Values, String> {
    let mut found = Found { values: Values::new(), room: MAX_SET_BYTES };
    found.add_folder(folder, "")?;
    Ok(found.values)
}

struct Found {
    values: Values,
    /// The bytes that may still be added. This also ends the search in a huge folder.
    room: usize,
}

impl Found {
    /// Adds the content of a folder. `prefix` is empty or ends with `/`.
    fn add_folder(&mut self, folder: &Path, prefix: &str) -> Result<(), String> {
        let entries = fs::read_dir(folder).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| format!("{folder:?}: {error}"))?;
        if entries.is_empty() && !prefix.is_empty() {
            self.add(prefix.to_owned(), Vec::new())?;
        }
        for entry in entries {
            let path = entry.path();
            let failed = |error: io::Error| format!("{path:?}: {error}");
            let key =
                entry.file_name().to_str().map(|name| format!("{prefix}{name}")).filter(|key| is_key(key));
            let key = key.ok_or_else(|| {
                format!("{path:?} must be UTF-8 without control characters, and at most {MAX_KEY_BYTES} bytes long")
            })?;
            let kind = fs::metadata(&path).map_err(failed)?;
            if kind.is_dir() {
                self.add_folder(&path, &format!("{key}/"))?;
            } else if kind.is_file() {
                let content = fs::File::open(&path).and_then(|file| read_limited(file, self.room));
                self.add(key, content.map_err(failed)?)?;
            } else {
                return Err(format!("{path:?} is neither a file nor a folder"));
            }
        }
        Ok(())
    }

    fn add(&mut self, key: String, content: Vec<u8>) -> Result<(), String> {
        self.room = self.room.checked_sub(key.len() + content.len()).ok_or_else(|| {
            format!("its files have more than {MAX_SET_BYTES} bytes; put them into an image or a volume")
        })?;
        self.values.insert(key, content.into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn reads_subfolders_and_links_and_refuses_cycles_and_large_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        assert_eq!(read(dir.path()), Ok(Values::new()));
        fs::create_dir_all(path("conf.d/empty")).unwrap();
        fs::write(path("conf.d/a b.conf"), [0, 255]).unwrap();
        symlink("conf.d/a b.conf", path(".link")).unwrap();
        let expected =
            [(".link", vec![0, 255]), ("conf.d/a b.conf", vec![0, 255]), ("conf.d/empty/", vec![])];
        assert_eq!(read(dir.path()), Ok(expected.map(|(key, bytes)| (key.to_owned(), bytes.into())).into()));

        symlink(".", path("cycle")).unwrap();
        assert!(read(dir.path()).unwrap_err().contains("cycle"));
        fs::remove_file(path("cycle")).unwrap();
        fs::write(path("large"), vec![0; MAX_SET_BYTES]).unwrap();
        assert!(read(dir.path()).unwrap_err().contains("more than 1048576 bytes"));
    }
}
