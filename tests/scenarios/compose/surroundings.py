"""Runs `look.sh` under Docker Compose and under wharf, and compares everything that it sees.

The exit code is 1 if a difference has no entry in `REASONS`. Needs root and `tests/prepare oracle`.
"""

import argparse
import json
import re
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path

from scenarios.compose.engines import add_reference_option, start_docker
from scenarios.harness.cluster import (
    REPOSITORY,
    Cluster,
    enter_private_host,
    expect,
    run,
    wait_for,
)
from scenarios.harness.images import write_image

SERVICES = {
    "root": {},
    "named": {"user": "app", "volumes": ["/data"]},
    "numeric": {"user": "1234:5678", "group_add": ["audio"]},
    "locked": {"read_only": True, "init": True, "tmpfs": ["/tmp", "/run:size=1m"], "cap_drop": ["ALL"]},
    "terminal": {"tty": True, "stdin_open": True, "hostname": "box", "domainname": "example.test"},
}

# Each reason has patterns of whole lines in the form `subject: under Docker => under wharf`.
REASONS = {
    "A user namespace protects the host. It has 65,536 ids, unless `user` or `group_add` names a higher one.": [
        r"process [ug]id_map: 0 0 4294967295 => 0 \d+ 65536",
        r"can give a file to (65536|1000000): yes => no",
    ],
    "In a user namespace, these need `cap_add` with MKNOD or NET_RAW. BusyBox's ping uses raw sockets.": [
        r"can (create a device|send raw packets|ping): yes => no",
    ],
    "The kernel shows ids of the host as 65534. Devices are mounts, because a user namespace cannot create them.": [
        r"file (/proc|/sys|/dev/\w+): (\S+) 0:0 (\S+) => \2 65534:65534 \3",
        r"sysctl net/ipv4/ping_group_range: 0 2147483647 => 65534 65534",
        r"mount /dev/(null|zero|full|tty|u?random): \(none\) => \w+ rw.*",
    ],
    "Mounts have stricter options, and are on the file systems of the host.": [
        r"mount /data: \w+ rw,relatime => \w+ rw,nosuid,nodev,relatime,idmapped",
        r"mount /etc/(hosts|hostname|resolv.conf): \w+ (r[ow]),relatime => \w+ \2,nosuid,nodev,noexec,relatime",
        r"mount /dev: tmpfs rw,nosuid => tmpfs rw,nosuid,noexec",
        r"mount /sys/fs/cgroup: tmpfs rw,(\S+) => tmpfs ro,\1",
        r"mount /proc/(interrupts|kcore|keys|latency_stats|sched_debug|timer_list|timer_stats): .* => \w*tmpfs .*",
    ],
    "A tmpfs allows more than under Docker, so that it needs no options for users and programs.": [
        r"mount /(run|tmp): tmpfs rw,nosuid,nodev,noexec,relatime => tmpfs rw,nosuid,nodev,relatime",
        r"file /run: drwxr-xr-x 0:0 0,0 => drwxrwxrwt 0:0 0,0",
    ],
    "The console is a link to the terminal, which an entrypoint can still open as another user.": [
        r"file /dev/console: c.* => l.* pts/0",
        r"mount /dev/console: devpts .* => \(none\)",
        r"file /dev/pts/0: crw--w---- (.*) => crw-rw-rw- \1",
    ],
    "A new volume at a path that the image lacks belongs to the container's user, who can then write to it.": [
        r"file /data: drwxr-xr-x 0:0 0,0 => drwxr-xr-x 1000:1000 0,0",
    ],
    "The init runs a file that all containers of the node share, so its /proc entry is closed, including fd/1.": [
        r"stream \d of the first process: .+ => ",
    ],
    "wharf's init needs no file in the container.": [
        r"process first: docker-init => wharf-init",
        r"(file /sbin|mount /sbin/docker-init): .* => \(none\)",
    ],
    "Containers have a cgroup namespace also with cgroup v1.": [r"process cgroups: /docker/\w+ => /"],
    "Without free memory, the kernel ends containers without a limit before the others.": [
        r"process oom_score_adj: 0 => 500",
    ],
    "Packets must fit into the tunnels between hosts.": [r"link eth0: 1500 => 1\d{3}"],
    "Replicas have IPv6 addresses if their host has.": [r"sysctl net/ipv6/conf/\w+/disable_ipv6: 1 => 0"],
    "The resolver runs on the host, and also answers at the gateway. The search domain is that of the namespace.": [
        r"listeners (tcp|udp): 1 => 0",
        r"resolv.conf nameserver: 127.0.0.11 => 10\.\d+\.\d+\.1",
        r"resolv.conf search: .* => seen.wharf.internal.*",
        r"resolv.conf options: .*ndots:0 => .*",
    ],
    "Docker's name belongs to the stable address, which peers see. The own address is that of a slot.": [
        r"name of the own address: seen-(\w+)-1.seen_default => 1.\1.seen.wharf.internal",
    ],
    "The host name outlasts updates, so that members of a cluster can announce it.": [
        r"variable HOSTNAME: [0-9a-f]{12} => \w+-1",
    ],
    "Signals 32 and 33 belong to the C library, and keep the state with which the daemon was started.": [
        r"status SigIgn: 0000000[01][08]0000000 => 0000000[01][08]0000000",
    ],
    "Programs can find their place in the cluster.": [r"variable WHARF_\w+: \(none\) => \S+"],
    "Commands inherit all variables of the container.": [r"variable TERM: \(none\) => xterm"],
}

Compose = Callable[..., str]
View = dict[str, str]


def write_project(folder: Path) -> Path:
    """Writes the Compose file, and returns the archive of its image."""
    root, layer = folder / "root", folder / "layer.tar"
    script = """mkdir -p bin etc run && mkdir -m 1777 tmp && cp /bin/busybox bin && cp "$0" bin/look
        for name in $(busybox --list | grep -vx busybox); do ln -s busybox "bin/$name"; done
        printf '%s\\n' root:x:0:0::/root:/bin/sh app:x:1000:1000::/home/app:/bin/sh >etc/passwd
        printf '%s\\n' root:x:0: wheel:x:10:root audio:x:29: staff:x:50:app app:x:1000: >etc/group
        mkdir -p www/cgi-bin && cd www/cgi-bin
        printf '%s\\n' '#!/bin/sh' 'echo; echo $REMOTE_ADDR' >caller
        printf '%s\\n' '#!/bin/sh' 'echo; nslookup -type=a $QUERY_STRING.' >addresses
        chmod +x caller addresses"""
    root.mkdir(parents=True)
    run("sh", "-ec", script, REPOSITORY / "tests/fixtures/programs/look.sh", cwd=root)
    run("tar", "-C", root, "-cf", layer, ".")
    common = {"image": "look:1", "command": ["sh", "-c", ". /bin/look; exec sleep 9999"]}
    services = {name: common | {"environment": {"SERVICE": name}} | keys for name, keys in SERVICES.items()}
    services["peer"] = {"image": "look:1", "command": "httpd -f -p 0.0.0.0:80 -h /www", "stop_signal": "SIGKILL"}
    (folder / "compose.yaml").write_text(json.dumps({"services": services}))
    return write_image(folder / "look.tar", "look:1", layer, {})


def parse(output: str) -> View:
    values = defaultdict(list)
    for line in output.splitlines():
        # Logs have the name of the container before a bar.
        subject, separator, value = line.split("| ")[-1].partition(": ")
        if separator:
            values[subject].append(value.strip())
    expect("end" in values, output)
    return {subject: " and ".join(sorted(all_values)) for subject, all_values in values.items()}


def views(compose: Compose) -> dict[str, View]:
    """Returns the view of each service's main process, and that of a command of `exec`."""
    compose("up", "-d")
    found = {}
    for service in SERVICES:
        logs = partial(compose, "logs", service)
        found[service] = wait_for(f"the output of {service}", lambda logs=logs: parse(logs()))
        found[f"{service}/exec"] = parse(compose("exec", service, "sh", "/bin/look"))
    found["root/exec --user"] = parse(compose("exec", "--user", "app", "root", "sh", "/bin/look"))
    return found


def differences(docker: dict[str, View], wharf: dict[str, View]) -> dict[str, list[str]]:
    """Returns each difference with the processes that see it."""
    found = defaultdict(list)
    for process, expected in docker.items():
        for subject in expected | wharf[process]:
            values = [view.get(subject, "(none)") for view in (expected, wharf[process])]
            if values[0] != values[1]:
                found[f"{subject}: {values[0]} => {values[1]}"].append(process)
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add_reference_option(parser)
    arguments = enter_private_host(parser)
    cluster = Cluster(arguments.wharf)
    folder = cluster.folder / "seen"
    start_docker(cluster.folder)
    archive = write_project(folder)
    run("docker", "load", "--input", archive)
    cluster.wharf("image", "load", archive)
    docker = views(lambda *words: run(arguments.reference, *words, cwd=folder).stdout)
    wharf = views(lambda *words: cluster.wharf("compose", *words, cwd=folder).stdout)

    found = differences(docker, wharf)
    patterns = [pattern for patterns in REASONS.values() for pattern in patterns]
    unexplained = [line for line in sorted(found) if not any(re.fullmatch(pattern, line) for pattern in patterns)]
    for line in unexplained:
        print(f"UNEXPLAINED {line} (in {', '.join(found[line])})")
    compared = sum(map(len, docker.values()))
    print(f"{compared} values of {len(docker)} processes; {len(unexplained)} differences have no reason")
    return int(bool(unexplained))
