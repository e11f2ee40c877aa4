//! Files with variables. The expected values are those of `docker-compose config`.

use std::collections::BTreeMap;

use manifest::env_file;
use proptest::prelude::*;

fn read(bytes: impl Into<Vec<u8>>) -> Result<BTreeMap<String, String>, String> {
    let file = env_file::parse(bytes.into(), &|name| (name == "OUT").then(|| "out".to_owned()));
    let values = file.and_then(env_file::EnvFile::into_values).map_err(|error| error.to_string())?;
    Ok(values.into_iter().map(|(key, value)| (key, String::from_utf8(value.0.to_vec()).unwrap())).collect())
}

#[test]
fn reads_values_as_compose_does() {
    for (text, expected) in [
        ("", ""),
        ("\u{feff}# comment\r\n\r\nA=1\r\nB='x'\r\nC=\r\n", "A=1|B=x|C="),
        ("export A=1\nexport\tB=2\nexportC=3\nexport=4", "A=1|B=2|export=4|exportC=3"),
        ("  A = 5 \nB: 6\nC:7\nD=\u{a0}a b\u{a0}", "A=5|B=6|C=7|D=a b"),
        ("A=a#b\nB=a #b\nC=a\t#b\nD= #b\nE=\"a #b\" # c", "A=a#b|B=a|C=a\t#b|D=#b|E=a #b"),
        ("A=a\"b\"\nB=a\\nb\nC=a=b:c", "A=a\"b\"|B=a\\nb|C=a=b:c"),
        (r#"A="\n\t\r\\\"\$OUT\q\0101\'""#, "A=\n\t\r\\\"$OUT\\qA\\'"),
        (r#"A='\n\'\\$OUT\"' B="\\$OUT""#, r#"A=\n'\\$OUT\"|B=\out"#),
        ("A=\"x\n# y\"\nB='x\r\ny'", "A=x\n# y|B=x\r\ny"),
        ("A=1\nOUT=in\nB=$A ${OUT} $$A\nA=2", "A=2|B=1 out $A|OUT=in"),
        ("OUT\r\n1a.b-c=2", "1a.b-c=2|OUT=out"),
    ] {
        let values = read(text).unwrap().into_iter().map(|(name, value)| format!("{name}={value}"));
        assert_eq!(values.collect::<Vec<_>>().join("|"), expected, "{text:?}");
    }
    let utf16: Vec<u8> = "\u{feff}A=ü\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(utf16), read("A=ü"));
}

#[test]
fn errors_name_the_line_and_nothing_of_its_content() {
    let doubling = format!("A=xx\n{}", "A=$A$A\n".repeat(100));
    for (text, expected) in [
        ("A='1\n2'\n\nmy hunter2", "line 4 is not `NAME=value`"),
        ("=hunter2", "line 1 is not `NAME=value`"),
        ("A='hun''ter2'", "line 1 is not `NAME=value`"),
        ("A=1\n\u{feff}B=2", "line 2 has a byte-order mark (U+FEFF) in the name"),
        ("A=1\nB=\"hunter2\nC=3", "the quote in line 2 is never closed"),
        ("A=hun$ter2", "line 1 uses a variable that is not set"),
        ("A=1\nhunter2\n", "line 2 uses a variable that is not set"),
        ("A=${hunter2?}", "in line 1, a variable that is required with `?` has no value"),
        ("# comment\rA=1\r", "its lines end with CR alone"),
        ("A[0]=1", "the name in line 1 cannot be a key"),
        (&doubling, "in line 20, the values of variables have more than 1048576 bytes"),
    ] {
        assert_eq!(read(text), Err(expected.to_owned()), "{text:?}");
    }
}

proptest! {
    #[test]
    fn any_text_is_read_or_refused(text in "([A=:#'\"\\\\${}0ü \r\n-]|export |\\PC){0,24}") {
        let _ = env_file::parse(text.into_bytes(), &|_| None);
    }

    #[test]
    fn quoted_values_are_read_unchanged(
        values in prop::collection::btree_map("[A-Z]{1,3}", "([#'\"\\\\${}0n \r\n]|\\PC){0,12}", 0..4),
        end in "\r?\n",
    ) {
        let line = |(name, value): (&String, &String)| {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
            format!("{name}=\"{escaped}\"{end}")
        };
        prop_assert_eq!(read(values.iter().map(line).collect::<String>()), Ok(values));
    }
}
