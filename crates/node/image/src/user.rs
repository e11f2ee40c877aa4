//! Resolves the user of a container to numeric ids, by the image's own `/etc/passwd` and `/etc/group`.
//!
//! The rules are those of Docker and the OCI image spec (`config.User`): `user`, `uid`, `user:group`, `uid:gid` and the
//! mixed forms. A number is always a uid or a gid, even if a user or a group has this number as its name. Without a
//! group, the user gets its primary group and every group that lists it; with a group, only that one. Numbers need not
//! occur in the files.

use std::io::Read;

use crate::error::Error;
use crate::merged;
use crate::prepare::Prepared;
use crate::store::Store;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    /// Sorted, without `gid`.
    pub additional_gids: Vec<u32>,
    /// The home directory; `/` for a user that is not in `/etc/passwd`.
    pub home: String,
}

#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error(
        "user {user:?}: the image has no user {name:?} in its /etc/passwd; use a name from there or a number"
    )]
    NoSuchUser { user: String, name: String },
    #[error(
        "user {user:?}: the image has no group {name:?} in its /etc/group; use a name from there or a number"
    )]
    NoSuchGroup { user: String, name: String },
    #[error(
        "`groups`: {group:?} is neither a name in the image's /etc/group nor a number up to 2147483647; use the \
         number that the group has on the node"
    )]
    NoSuchExtraGroup { group: String },
    #[error("user {user:?}: {number} is larger than the largest user or group number, 2147483647")]
    NumberTooLarge { user: String, number: String },
    #[error("the image's {path} is larger than 1 MiB; valid images have no such file")]
    FileTooLarge { path: &'static str },
    #[error("cannot read the image's {path}")]
    Unreadable { path: &'static str, source: std::io::Error },
}

struct PasswdLine<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

struct GroupLine<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

impl Store {
    /// Resolves a user from a manifest or an image; an empty one means root.
    pub fn user(&self, prepared: &Prepared, user: &str) -> Result<User, Error> {
        let passwd = read(prepared, "/etc/passwd")?;
        let group = read(prepared, "/etc/group")?;
        Ok(User::resolve(user, &passwd, &group)?)
    }

    /// Resolves names and numbers of supplementary groups.
    pub fn groups(&self, prepared: &Prepared, groups: &[String]) -> Result<Vec<u32>, Error> {
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let lines = read(prepared, "/etc/group")?;
        let resolve = |group: &String| {
            resolve_group("", group, &lines).map_err(|_| UserError::NoSuchExtraGroup { group: group.clone() })
        };
        Ok(groups.iter().map(resolve).collect::<Result<_, _>>()?)
    }
}

fn read(prepared: &Prepared, path: &'static str) -> Result<String, UserError> {
    const MAX_BYTES: u64 = 1 << 20;
    let unreadable = |source| UserError::Unreadable { path, source };
    let opened = merged::open_file(&prepared.layers, path).map_err(|errno| unreadable(errno.into()))?;
    let Some(file) = opened else { return Ok(String::new()) };
    let mut bytes = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(UserError::FileTooLarge { path });
    }
    // Full names may have any encoding; the fields that are used here are ASCII.
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

impl User {
    /// Resolves a user by the contents of `/etc/passwd` and `/etc/group`, which are empty if the files are missing.
    pub fn resolve(user: &str, passwd: &str, group: &str) -> Result<User, UserError> {
        resolve(user, passwd, group)
    }

    /// Returns the supplementary groups of the user's processes. They include the primary group, which a setgid program
    /// could otherwise shed (CVE-2022-36109).
    pub fn groups(&self) -> Vec<u32> {
        [self.gid].into_iter().chain(self.additional_gids.iter().copied()).collect()
    }

    /// Adds supplementary groups.
    pub fn with_groups(mut self, gids: &[u32]) -> User {
        self.additional_gids.extend(gids.iter().filter(|gid| **gid != self.gid));
        self.additional_gids.sort_unstable();
        self.additional_gids.dedup();
        self
    }
}

fn resolve(user: &str, passwd: &str, group: &str) -> Result<User, UserError> {
    let (name, group_name) = match user.split_once(':') {
        Some((name, group)) => (name, Some(group).filter(|group| !group.is_empty())),
        None => (user, None),
    };
    let name = if name.is_empty() { "0" } else { name };
    let number = parse_number(user, name)?;
    let by_name = || passwd_lines(passwd).find(|line| line.name == name);
    let by_uid = |uid| passwd_lines(passwd).find(|line| line.uid == uid);
    let (line, number) = match number {
        Some(uid) => (by_uid(uid), Some(uid)),
        // Every image has the user root, even without `/etc/passwd`.
        None if name == "root" => (by_name().or_else(|| by_uid(0)), Some(0)),
        None => (by_name(), None),
    };
    let Some(uid) = line.as_ref().map(|line| line.uid).or(number) else {
        return Err(UserError::NoSuchUser { user: user.to_owned(), name: name.to_owned() });
    };
    let home = line.as_ref().map(|line| line.home).filter(|home| !home.is_empty()).unwrap_or("/").to_owned();
    if let Some(group_name) = group_name {
        let gid = resolve_group(user, group_name, group)?;
        return Ok(User { uid, gid, additional_gids: Vec::new(), home });
    }
    let gid = line.as_ref().map_or(0, |line| line.gid);
    let mut additional_gids: Vec<u32> = match &line {
        Some(line) => {
            let lists =
                |group: &GroupLine<'_>| group.members.split(',').any(|member| member.trim() == line.name);
            group_lines(group).filter(lists).map(|group| group.gid).filter(|other| *other != gid).collect()
        }
        None => Vec::new(),
    };
    additional_gids.sort_unstable();
    additional_gids.dedup();
    Ok(User { uid, gid, additional_gids, home })
}

fn resolve_group(user: &str, name: &str, group: &str) -> Result<u32, UserError> {
    if let Some(gid) = parse_number(user, name)? {
        return Ok(gid);
    }
    let line = group_lines(group).find(|line| line.name == name);
    let missing = || UserError::NoSuchGroup { user: user.to_owned(), name: name.to_owned() };
    line.map(|line| line.gid).ok_or_else(missing)
}

/// Returns `None` if the text is not a number.
fn parse_number(user: &str, text: &str) -> Result<Option<u32>, UserError> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Ok(None);
    }
    match text.parse::<u32>() {
        Ok(number) if i32::try_from(number).is_ok() => Ok(Some(number)),
        _ => Err(UserError::NumberTooLarge { user: user.to_owned(), number: text.to_owned() }),
    }
}

fn passwd_lines(passwd: &str) -> impl Iterator<Item = PasswdLine<'_>> {
    passwd.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty() && !name.starts_with('#'))?;
        let uid = fields.nth(1)?.parse().ok()?;
        let gid = fields.next()?.parse().ok()?;
        Some(PasswdLine { name, uid, gid, home: fields.nth(1).unwrap_or_default() })
    })
}

fn group_lines(group: &str) -> impl Iterator<Item = GroupLine<'_>> {
    group.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty() && !name.starts_with('#'))?;
        let gid = fields.nth(1)?.parse().ok()?;
        Some(GroupLine { name, gid, members: fields.next().unwrap_or_default() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\n# comment\nbroken\nweb:x:1000:100:Web,,,:/srv/web:/bin/sh\n\
        1234:x:77:77::/home/number:/bin/sh\nhomeless:x:5:5\n";
    const GROUP: &str = "root:x:0:\nusers:x:100:\nadm:x:4:web,root\nwww:x:33:other,web\nweb:x:1000:\n7:x:70:\n1234:x:71:1234\n";

    fn shown(user: &str) -> String {
        match resolve(user, PASSWD, GROUP) {
            Ok(user) => format!("{}:{} {:?} {}", user.uid, user.gid, user.additional_gids, user.home),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn users_in_every_notation() {
        for (user, expected) in [
            ("", "0:0 [4] /root"),
            ("root", "0:0 [4] /root"),
            ("web", "1000:100 [4, 33] /srv/web"),
            ("1000", "1000:100 [4, 33] /srv/web"),
            ("web:www", "1000:33 [] /srv/web"),
            ("web:7", "1000:7 [] /srv/web"),
            ("web:", "1000:100 [4, 33] /srv/web"),
            (":www", "0:33 [] /root"),
            ("4242", "4242:0 [] /"),
            ("4242:4343", "4242:4343 [] /"),
            ("1234", "1234:0 [] /"),
            ("77", "77:77 [71] /home/number"),
            ("0", "0:0 [4] /root"),
            ("1000:1234", "1000:1234 [] /srv/web"),
            ("homeless", "5:5 [] /"),
            (
                "nobody",
                "user \"nobody\": the image has no user \"nobody\" in its /etc/passwd; use a name from there or a number",
            ),
            (
                "web:nogroup",
                "user \"web:nogroup\": the image has no group \"nogroup\" in its /etc/group; use a name from there or a \
                 number",
            ),
            (
                "2147483648",
                "user \"2147483648\": 2147483648 is larger than the largest user or group number, 2147483647",
            ),
            (
                "-1",
                "user \"-1\": the image has no user \"-1\" in its /etc/passwd; use a name from there or a number",
            ),
        ] {
            assert_eq!(shown(user), expected, "{user:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// This also holds if users and groups have numbers as names.
        #[test]
        fn numbers_are_never_names(
            uid in 0..20_u32,
            gid in 0..20_u32,
            lines in proptest::collection::vec((0..20_u32, 0..20_u32, 0..20_u32), 0..12),
        ) {
            let passwd: String = lines.iter().map(|(name, uid, gid)| format!("{name}:x:{uid}:{gid}::/:\n")).collect();
            let group: String = lines.iter().map(|(name, gid, member)| format!("{name}:x:{gid}:{member}\n")).collect();
            let user = resolve(&format!("{uid}:{gid}"), &passwd, &group).unwrap();
            prop_assert_eq!((user.uid, user.gid), (uid, gid));
            let user = resolve(&uid.to_string(), &passwd, &group).unwrap();
            let primary = lines.iter().find(|(_, other, _)| *other == uid).map_or(0, |(_, _, gid)| *gid);
            prop_assert_eq!((user.uid, user.gid), (uid, primary));
        }

        #[test]
        fn any_text_is_accepted_or_refused(user in "[a-z0-9:]{0,12}", passwd in "[a-z0-9:,\n]{0,60}", group in "[a-z0-9:,\n]{0,60}") {
            let _ = resolve(&user, &passwd, &group);
        }
    }

    #[test]
    fn without_any_files_numbers_and_root_still_work() {
        let root = resolve("", "", "").unwrap();
        assert_eq!(root, User { uid: 0, gid: 0, additional_gids: vec![], home: "/".into() });
        assert_eq!(resolve("5:6", "", "").unwrap().gid, 6);
        // Every image has the user root, even without `/etc/passwd`.
        assert_eq!(resolve("root", "", "").unwrap().uid, 0);
    }
}
