//! Programs that run in a sandbox as if it were a host.

use std::{net::Ipv4Addr, process::Command};

use network::{call_in_namespace, pinned_sandboxes, run_in_namespace};

use crate::test_host::with_test_host;

#[test]
fn commands_run_in_the_sandbox_with_its_host_name() {
    with_test_host(|test_host| {
        assert_eq!(pinned_sandboxes(&test_host.config.state_dir).unwrap(), []);
        let network = test_host.open();
        let sandbox = network.create_sandbox("inn", Ipv4Addr::new(10, 77, 0, 2)).unwrap();
        assert_eq!(
            pinned_sandboxes(&test_host.config.state_dir).unwrap(),
            [("inn".to_string(), sandbox.netns.clone())]
        );
        let names = || std::fs::read_link("/proc/thread-self/ns/net").unwrap();
        let (here, there) = (names(), call_in_namespace(&sandbox.netns, names).unwrap());
        assert_ne!(here, there);
        assert_eq!(names(), here);

        let mut command = Command::new("sh");
        command.args(["-c", "hostname; readlink /proc/self/ns/net"]);
        run_in_namespace(&mut command, &sandbox.netns, "guest").unwrap();
        // This holds each time the command is started.
        for _ in 0..2 {
            let said = String::from_utf8(command.output().unwrap().stdout).unwrap();
            assert_eq!(said, format!("guest\n{}\n", there.display()));
        }
        assert_ne!(rustix::system::uname().nodename().to_str().unwrap(), "guest");
        assert!(run_in_namespace(&mut command, "/nowhere".as_ref(), "guest").is_err());
        network.teardown().unwrap();
    });
}
