//! `.dockerignore` and Dockerfiles.

use deploy_planner::{
    dockerfile,
    dockerignore::{Rules, Unusable},
};
use proptest::prelude::*;

#[test]
fn patterns_ignore_what_docker_ignores() {
    for (rules, ignored, kept) in [
        ("*.log", "a.log a.log/b", "sub/a.log alog"),
        ("**/*.log", "a.log x/y/a.log", "a.logs"),
        ("\u{feff}/data/\r\n# src\r\n ./x/../tmp? ", "data/a tmp1", "src database tmp"),
        ("*\n!src\nsrc/**/[a-c].o", "README src/a.o src/x/c.o", "src/main src/d.o"),
        ("*\n!**.go", "a.rs", "main.go x/y.go"),
        ("**.go", ".go x/.go", "main.go"),
        ("docs/**\n\\*", "docs/a/b *", "a"),
    ] {
        let parsed = Rules::parse(rules).unwrap();
        assert!(ignored.split(' ').all(|path| parsed.ignores(path)), "{rules}");
        assert!(!kept.split(' ').any(|path| parsed.ignores(path)), "{rules}");
    }
    assert_eq!(Rules::parse("[a").err(), Some(Unusable::Invalid));
    let rules = |count| String::from_iter((0..count).map(|number| format!("**/*.kind{number}\n")));
    assert!(Rules::parse(&rules(Rules::MAX)).unwrap().ignores("a/b.kind7"));
    assert_eq!(Rules::parse(&rules(Rules::MAX + 1)).err(), Some(Unusable::TooMany));
}

#[test]
fn sources_are_the_foreign_images_and_downloads() {
    let arguments = [("V".to_owned(), "2".to_owned())].into();
    for (text, images, is_remote) in [
        (
            "ARG V=1\nARG B=base\nfrom --platform=$P ${B}:$V AS One\nFROM one\nCOPY --from=0 a b",
            "base:2",
            false,
        ),
        ("FROM scratch\r\nRUN \\\r\n# why\r\n --mount=type=bind,from=${T:-tools} make", "tools", false),
        ("FROM node AS node\nADD [\"https://a.test/b\", \"/\"]", "node", true),
        ("ADD --checksum=sha256:1 https://a.test/b /\nRUN curl https://a.test", "", false),
    ] {
        let found = dockerfile::sources(text, &arguments);
        assert_eq!(
            (Vec::from_iter(found.images).join(" ").as_str(), found.is_remote),
            (images, is_remote),
            "{text}"
        );
    }
}

proptest! {
    #[test]
    fn a_skipped_folder_has_no_file_of_the_context(
        text in r"(!?([ab/*?]|\*\*|\[ab\]){1,4}\n){1,5}",
        folder in "[ab](/[ab])?",
        file in "[ab](/[ab])?",
    ) {
        let (rules, path) = (Rules::parse(&text).unwrap(), format!("{folder}/{file}"));
        prop_assert!(!rules.ignores_all_in(&folder) || rules.ignores(&path));
    }

    #[test]
    fn any_text_leaves_the_following_lines_their_meaning(text in r"(\PC|[\[\]\\*!${}=\n ]|FROM |ARG |--from=){0,40}") {
        let rules = Rules::parse(&(text.clone() + "\n!kept"));
        prop_assert!(rules.ok().is_none_or(|rules| !rules.ignores("kept")));
        let sources = dockerfile::sources(&(text + "\nRUN a\nFROM last:1"), &Default::default());
        prop_assert!(sources.images.contains("last:1"));
    }
}
