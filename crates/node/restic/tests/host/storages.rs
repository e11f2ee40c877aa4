use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use restic::{Access, Deletion, Error, Storage};
use rustix::fs::{XattrFlags, setxattr};
use storage::{ACCESS_KEY, BUCKET, DOMAIN, Fault, Proxy, REGION, SECRET_KEY, Server};

use crate::site::{DAY, Event, PASSWORD, PATH, Site, folder, hook, quiet, run, s3};
use crate::snapshot::assert_equal;

const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// A link target that is not UTF-8, as a word for the shell. The restic of Debian 12 cannot restore it.
const RAW_TARGET: &str = r"$'/\xfe'";

fn check_round_trip(site: &Site, link_target: &str) {
    site.access.probe().unwrap();
    site.random_file("old", "2M");
    let old = site.save();
    let old_packs = site.restic("list packs");
    site.shell(&format!("ln -s {link_target} link"));
    site.shell(
        r#"rm old; mkdir -p a/b a.b empty; echo 1 >a/b/c; ln a/b/c hard; echo 2 >$'\xff"\\\n'
        mkfifo fifo; mknod char c 1 3; touch -d '1960-01-01 0:0:0.5' none; truncate -s 9M sparse; echo end >>sparse
        head -c 1500K /dev/urandom >big; chown -h 999:70 . big link; chmod 6750 big; chmod 1770 ."#,
    );
    for (path, name) in [("", "trusted.wharf.owner"), ("big", "user.note")] {
        setxattr(site.data().join(path), name, b"\xff\0", XattrFlags::empty()).unwrap();
    }
    let saved = site.try_save(quiet()).unwrap();
    (0..2).for_each(|_| site.prune(&[&old], Duration::ZERO).unwrap());
    assert!(site.restic("list packs").lines().all(|pack| !old_packs.contains(pack)));
    assert_eq!(site.check(), "");
    site.restic("check --read-data");
    site.restic("restore latest --host wharf --target out");
    assert_equal(&site.data(), &site.root.join(format!("out{PATH}")));
    let restored = site.restore(&saved.id, "").unwrap();
    assert_equal(&site.data(), &restored);
    assert!(restored.join("sparse").metadata().unwrap().blocks() < 100);
    let part = site.restore(&saved.id, "a/b/c").unwrap();
    assert_equal(&site.data().join("a"), &part.join("a"));
    assert_eq!(part.read_dir().unwrap().count(), 1);
    assert_eq!(site.open().entries(&saved.id, PATH, "a").unwrap()[0].path, b"a/b");
    assert!(matches!(site.restore(&saved.id, "link/x"), Err(Error::NoPath(_))));
    assert!(matches!(site.restore(&saved.id, "/volumes"), Err(Error::Invalid(_))));
    assert_eq!(site.open().snapshots().unwrap(), [saved]);
}

#[test]
fn restic_restores_equal_trees_from_a_folder() {
    check_round_trip(&Site::new(), "/elsewhere");
}

#[test]
fn wrong_keys_places_and_writes_are_refused() {
    let site = Site::new();
    assert_eq!(site.access.unlock(PASSWORD).unwrap(), site.key);
    assert_eq!(site.access.unlock("other"), Err(Error::WrongKey));
    assert_eq!(site.access.open(&Site::new().key).unwrap_err(), Error::WrongKey);
    assert_eq!(site.access.create(PASSWORD), Err(Error::Exists));
    assert_eq!(folder(&site.data()).unlock(PASSWORD), Err(Error::Missing));
    assert!(matches!(folder(&site.data()).create(PASSWORD), Err(Error::Storage { .. })));
    assert_eq!(Access { is_read_only: true, ..site.access }.probe(), Err(Error::ReadOnly));
}

/// Returns temporary credentials of MinIO that allow only these actions.
fn session(server: &Server, actions: &[&str]) -> Access {
    let statement = format!(r#"{{"Effect":"Allow","Action":{actions:?},"Resource":["arn:aws:s3:::*"]}}"#);
    let policy = format!(r#"Policy={{"Version":"2012-10-17","Statement":[{statement}]}}"#);
    let answer = run(Command::new("curl")
        .args(["-fsS", "-dAction=AssumeRole&Version=2011-06-15", "--data-urlencode", &policy])
        .args([
            "--aws-sigv4",
            &format!("aws:amz:{REGION}:sts"),
            "--user",
            &format!("{ACCESS_KEY}:{SECRET_KEY}"),
        ])
        .arg(format!("http://{}/", server.address)));
    let field = |name| answer.split(['<', '>']).skip_while(|part| *part != name).nth(1).unwrap().to_owned();
    let storage = Storage::S3 {
        url: server.url(),
        region: None,
        access_key: field("AccessKeyId"),
        secret_key: field("SecretAccessKey"),
        session_token: Some(field("SessionToken")),
        ca_pem: None,
    };
    Access { storage, is_read_only: false, cache: None }
}

mod full {
    use super::*;

    mod needs_backups {
        use super::*;

        #[test]
        fn recent_restic_restores_raw_link_targets_from_a_folder() {
            check_round_trip(&Site::new(), RAW_TARGET);
        }

        #[test]
        fn restic_restores_equal_trees_from_garage_under_a_prefix() {
            let server = Server::garage(LOCAL);
            check_round_trip(
                &Site::with(|_| s3(&format!("{}/team/data/", server.url()), SECRET_KEY)),
                RAW_TARGET,
            );
        }

        #[test]
        fn restic_restores_equal_trees_from_minio() {
            let server = Server::minio(LOCAL);
            check_round_trip(&Site::with(|_| s3(&server.url(), SECRET_KEY)), RAW_TARGET);
        }

        #[test]
        fn temporary_faults_of_garage_are_retried_and_refusals_are_errors() {
            let server = Server::garage(LOCAL);
            let proxy = Proxy::start(LOCAL, server.address);
            let site = Site::with(|_| s3(&proxy.url(), SECRET_KEY));
            site.shell("for i in {1..500}; do echo $i >$i; done");
            let slow = Fault::Slow { bytes_per_second: 125_000 };
            proxy.inject(&[Fault::Status(429), slow, Fault::Status(503), slow, Fault::CutOff, slow]);
            let (seen, before) = (proxy.clone(), AtomicUsize::new(0));
            let saved = site.try_save(hook(move |event| match event {
                Event::Freeze => before.store(seen.requests(), Relaxed),
                Event::Thaw => assert_eq!(before.load(Relaxed), seen.requests()),
                Event::Progress => {}
            }));
            proxy.inject(&[]);
            let before = proxy.requests();
            site.assert_restores(&saved.unwrap().id);
            assert!(proxy.requests() - before < 20);

            site.random_file("new", "1M");
            let repository = site.open();
            let refused = site.try_save(hook(move |event| {
                if event == Event::Thaw {
                    proxy.inject(&[Fault::Status(403)])
                }
            }));
            assert!(matches!(refused, Err(Error::Storage { .. })), "{refused:?}");
            assert!(matches!(repository.check(0, 1, quiet()), Err(Error::Storage { .. })));
            let message = s3(&server.url(), "wrong").probe().unwrap_err().to_string();
            assert!(message.contains("check both keys") && !message.contains(ACCESS_KEY), "{message}");
        }

        #[test]
        fn listings_of_garage_continue_after_the_first_page() {
            let server = Server::garage(LOCAL);
            // These names precede that of the probe's object.
            let url = format!("{}/probe/keys/-[1-1001]", server.url());
            let (scope, user) = (format!("aws:amz:{REGION}:s3"), format!("{ACCESS_KEY}:{SECRET_KEY}"));
            let put = ["-fsS", "-XPUT", "-dx", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"];
            run(Command::new("curl").args(put).args(["--aws-sigv4", &scope, "--user", &user, &url]));
            s3(&server.url(), SECRET_KEY).probe().unwrap();
        }

        #[test]
        fn minio_corrects_a_wrong_clock() {
            if let Ok(url) = std::env::var("BUCKET_URL") {
                return assert_eq!(s3(&url, SECRET_KEY).probe(), Ok(Deletion::Allowed));
            }
            let server = Server::minio(LOCAL);
            let mut command = Command::new("faketime");
            command.args(["--exclude-monotonic", "-f", "-3d"]).arg(std::env::current_exe().unwrap());
            assert!(
                run(command.arg("minio_corrects_a_wrong_clock").env("BUCKET_URL", server.url()))
                    .contains("1 passed")
            );
        }

        #[test]
        fn garage_and_minio_serve_the_same_repository_at_both_kinds_of_address() {
            let servers = [Server::garage(LOCAL), Server::minio(LOCAL)];
            Site::new().shell(&format!(
                "echo 127.0.0.1 localhost {BUCKET}.{DOMAIN} >hosts; mount --bind hosts /etc/hosts"
            ));
            for server in servers {
                for prefix in ["", "/backups", "/team/data/"] {
                    let by_host = s3(
                        &format!("http://{BUCKET}.{DOMAIN}:{}{prefix}", server.address.port()),
                        SECRET_KEY,
                    );
                    by_host.probe().unwrap();
                    let site = Site::with(|_| by_host);
                    site.random_file("file", "1K");
                    let id = site.save();
                    Site { access: s3(&format!("{}{prefix}", server.url()), SECRET_KEY), ..site }
                        .assert_restores(&id);
                }
                s3(&format!("http://{}", server.address), SECRET_KEY).probe().unwrap_err();
            }
        }

        #[test]
        fn minio_works_behind_the_demands_and_temporary_errors_of_aws() {
            let server = Server::minio(LOCAL);
            let proxy = Proxy::start(LOCAL, server.address);
            let access = s3(&proxy.url(), SECRET_KEY);
            for fault in [Fault::ObjectLock, Fault::Redirect(server.address)] {
                proxy.inject(&[fault]);
                access.probe().unwrap();
            }
            for (status, code) in [(409, "OperationAborted"), (400, "IncompleteBody")] {
                let mut faults =
                    vec![Fault::Error { method: "PUT", status, code, message: "" }; proxy.requests() + 2];
                faults.extend([Fault::None; 20]);
                proxy.inject(&faults);
                access.probe().unwrap();
            }
            proxy.inject(&[Fault::Redirect(proxy.address)]);
            assert!(access.probe().unwrap_err().to_string().contains("307"));

            let message = format!("The cap of &quot;{ACCESS_KEY}&quot;\nis exceeded").leak();
            proxy.inject(&[Fault::Error { method: "PUT", status: 403, code: "AccessDenied", message }]);
            let error = access.probe().unwrap_err().to_string();
            assert!(error.contains(r#"(AccessDenied: The cap of "***" is exceeded)"#), "{error}");
        }

        #[test]
        fn minio_accepts_session_tokens() {
            let server = Server::minio(LOCAL);
            session(&server, &["s3:*"]).probe().unwrap();
        }

        #[test]
        fn keys_of_minio_that_cannot_delete_or_write_do_all_the_rest() {
            let server = Server::minio(LOCAL);
            let site = Site::with(|_| session(&server, &["s3:GetObject", "s3:ListBucket", "s3:PutObject"]));
            assert!(matches!(site.access.probe(), Ok(Deletion::Refused(_))));
            site.random_file("file", "1M");
            let old = [site.save()];
            site.random_file("file", "1M");
            let id = site.save();
            let objects = || ["packs", "index", "snapshots"].map(|kind| site.restic(&format!("list {kind}")));
            let before = objects();
            let reader =
                Site { access: session(&server, &["s3:GetObject", "s3:ListBucket"]), ..site.clone() };
            for user in [&site, &reader] {
                assert!(matches!(
                    user.open().prune(&[], DAY, restic::Room::Lacking, quiet()),
                    Ok(Deletion::Refused(_))
                ));
                assert!(user.open().forget(&old).unwrap_err().to_string().starts_with("cannot delete"));
                assert_eq!(user.access.unlock(PASSWORD).unwrap(), site.key);
                assert_eq!(user.check(), "");
                user.assert_restores(&id);
            }
            assert_eq!(objects(), before);
        }

        #[test]
        fn pruning_of_a_full_garage_can_stop_at_any_request() {
            let server = Server::garage(LOCAL);
            let proxy = Proxy::start(LOCAL, server.address);
            let site = Site::with(|_| s3(&proxy.url(), SECRET_KEY));
            site.random_file("kept", "10K");
            site.save();
            let old = ["1K", "2K"].map(|size| {
                site.random_file("file", size);
                site.save()
            });
            site.shell("mv file ..");
            let id = site.save();
            let packs = || site.restic("list packs").lines().count();
            let before = packs();
            let full = Fault::Error { method: "PUT", status: 403, code: "QuotaExceeded", message: "" };
            for requests in 1.. {
                let repository = site.open();
                let mut faults = vec![full; proxy.requests() + requests];
                faults.extend([Fault::Status(300); 1000]);
                proxy.inject(&faults);
                let error = repository.prune(&old, DAY, restic::Room::Lacking, quiet()).unwrap_err();
                proxy.inject(&[]);
                site.assert_restores(&id);
                if error.to_string().contains("QuotaExceeded") {
                    break;
                }
            }
            assert_eq!(packs(), before - 2);
            site.restic(&format!("restore {id} --verify --target out"));
            assert_eq!(site.check(), "");
            site.shell("mv ../file .");
            site.assert_restores(&site.save());
            site.prune(&[], DAY).unwrap();
            site.restic("check --read-data");
        }
    }
}
