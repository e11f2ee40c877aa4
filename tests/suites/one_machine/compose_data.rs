//! No apply of a Compose project takes the data of a service away unnoticed.

use std::fs;
use tests::images::start_with_busybox;

const COMPOSE: &str = r#"
name: shop
x-box: &box { image: "box:1", command: /bin/sleep 1000, stop_grace_period: 0s }
services:
  db:
    <<: *box
    volumes: ["./data/db:/db", "./conf:/conf", "./app.key:/app.key:ro", "own:/own", "both:/both"]
  debug:
    <<: *box
    profiles: [debug]
    volumes: ["both:/both"]
volumes: { own: , both: }
"#;

#[test]
fn services_keep_their_data_when_files_folders_and_profiles_change() {
    let cluster = start_with_busybox();
    let folder = cluster.folder().join("shop");
    let write = |path: &str, text: &str| {
        fs::create_dir_all(folder.join(path).parent().expect("a parent")).expect("a folder");
        fs::write(folder.join(path), text).expect("a file");
    };
    let path = folder.to_str().expect("a path");
    let run = |line: &str, code: i32| {
        let ended = cluster.wharf(&line.replace("DIR", path).split(' ').collect::<Vec<_>>());
        assert_eq!(ended.code, code, "{line}: {ended:#?}");
        ended.stdout + &ended.stderr
    };
    let expect = |line: &str, code: i32, expected: &str| {
        let told = run(line, code);
        assert!(told.contains(expected), "{line}: {told}");
    };
    write("compose.yaml", COMPOSE);
    write("data/db/PG_VERSION", "17");
    write("app.key", "key");

    // The advice is repeated until it has been followed.
    let first = run("up -d -f DIR --profile debug", 0);
    assert!(
        first.lines().last().is_some_and(|last| last.contains("volume import shop/dir--data--db")),
        "{first}"
    );
    expect("diff -f DIR", 0, "has started without the data");
    run("volume import shop/dir--data--db DIR/data/db --replace", 0);
    assert!(!run("diff -f DIR", 0).contains("volume import"));

    // The folder was missing, and is now only read.
    write("compose.yaml", &COMPOSE.replace(":/conf", ":/conf:ro"));
    write("conf/app.yml", "a: 1");
    let kept = run("up -d -f DIR --remove-orphans", 0);
    for expected in ["keeps the volume dir--conf", "shop/debug is kept"] {
        assert!(kept.contains(expected), "{kept}");
    }

    expect("exec shop/db -- cat /conf/app.yml", 0, "a: 1");

    fs::remove_file(folder.join("app.key")).expect("the file");
    expect("up -d -f DIR", 1, "is missing or empty on this host");
    write("app.key", "key");

    write("compose.override.yaml", "services: {backup: {image: 'box:1', volumes: ['./data:/data']}}");
    expect("up -d -f DIR", 1, "has the volume dir--data--db at /db, and would get the folder db of");
    expect("diff -f DIR --change-mounts", 0, "subPath");
    fs::remove_file(folder.join("compose.override.yaml")).expect("the file");

    // Another project in the namespace has a volume of the same name.
    write("other/compose.yaml", "services: {x: {image: 'box:1', volumes: ['own:/own']}}\nvolumes: {own: }");
    expect("down -f DIR", 0, "volume shop/own.1 is kept");
    expect("down -v -f DIR/other -n shop", 0, "volume shop/own.1 is kept");
    let deleted = run("down -v -f DIR", 0);
    for expected in ["volume shop/own.1 deleted", "shop/both.1 is kept, because service debug uses it"] {
        assert!(deleted.contains(expected), "{deleted}");
    }
    cluster.end();
}
