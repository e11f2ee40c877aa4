"""Runs the guide "Survive the loss of a host" with visitors outside of the cluster, who log each acknowledged commit.

By default, it runs seeded rounds of faults. It fails if a commit is lost, or if the site or its members do not return
without a person, and prints the longest gap between a visitor's commits. With --data, it runs the steps of `LIFE`.
Needs root and `tests/prepare tools postgres`, and for --data also `backups`.
"""

import argparse
import random
import re
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, contextmanager

from scenarios.failover.replicated import TABLE, Project, Visitors
from scenarios.harness.bucket import URL, Bucket
from scenarios.harness.cluster import (
    HOST,
    HOSTS,
    ROLES,
    Cluster,
    Failure,
    enter_private_host,
    expect,
    path_on,
    run,
    server_on,
    wait_for,
)

# The time for which the site has to work without the host.
SERVED_S = 5
# For `wharf host reboot`. The hosts have the folder bin as /usr/local/bin.
STAND_INS = {
    "ssh": f"""#!/bin/bash
        host=${{*: -2:1}}
        prepare='mkdir -p /run/systemd/system; mount --bind $TMPDIR/bin /usr/local/bin; exec sh -c "$0"'
        exec {HOST} on "${{host: -1}}" unshare --mount sh -c "$prepare" "${{*: -1}}"
    """,
    "bin/systemctl": """#!/bin/bash
        role=${*: -1}; role=${role#wharf-}
        [ "$1" != reboot ] || exec touch /run/halted
        [ "$1" != show ] || pgrep --oldest --ns $$ --nslist uts --full "wharf ${role%.service}$"
    """,
}


def install_stand_ins(cluster: Cluster) -> None:
    """Lets `wharf host reboot` work if the cluster's folder is in PATH. A host that should reboot has /run/halted."""
    (cluster.folder / "bin").mkdir()
    (cluster.folder / "bin/wharf").symlink_to(cluster.program)
    for name, script in STAND_INS.items():
        (cluster.folder / name).write_text(script)
        (cluster.folder / name).chmod(0o755)


def switch_off(cluster: Cluster, host: int) -> None:
    """Unlike `Cluster.switch_off`, this loses all data that has not been synced."""
    run(HOST, "off", host)
    for role in ROLES:
        cluster.daemons[host, role].wait()


@contextmanager
def power_loss(project: Project, host: int) -> Iterator[None]:
    switch_off(project.cluster, host)
    yield
    project.cluster.switch_on(host)


@contextmanager
def pulled_cable(_: Project, host: int) -> Iterator[None]:
    run("ip", "link", "set", f"host-{host}", "nomaster")
    yield
    run("ip", "link", "set", f"host-{host}", "master", "lan")


@contextmanager
def partition(_: Project, host: int) -> Iterator[None]:
    """Visitors still reach the host, but the other hosts do not."""
    others = ", ".join(f"02:00:00:00:00:1{other}" for other in HOSTS if other != host)
    chains = (
        f"chain {hook} {{ type filter hook {hook} device eth0 priority 0; ether {side} {{ {others} }} drop; }};"
        for hook, side in [("ingress", "saddr"), ("egress", "daddr")]
    )
    run(HOST, "on", host, "nft", f"table netdev fault {{ {' '.join(chains)} }}")
    yield
    run(HOST, "on", host, "nft", "delete table netdev fault")


@contextmanager
def drain(project: Project, host: int) -> Iterator[None]:
    project.sh(f"wharf node drain host-{host} --wait")
    yield
    project.sh(f"wharf node uncordon host-{host}")


@contextmanager
def deploy(project: Project, _: int) -> Iterator[None]:
    project.release(time.time())
    project.sh("wharf up -d")
    yield


@contextmanager
def blackout(project: Project, _: int) -> Iterator[None]:
    """All hosts lose power, and return."""
    for host in HOSTS:
        switch_off(project.cluster, host)
    for host in HOSTS:
        project.cluster.switch_on(host)
    yield


Fault = Callable[[Project, int], AbstractContextManager]
FAULTS: list[Fault] = [power_loss, partition, deploy, drain, pulled_cable, power_loss, blackout]


def play_round(project: Project, visitors: Visitors, seed: int) -> float:
    """Returns the longest gap. The round 0 takes the power from the primary until the site works without it."""
    chance, fault = random.Random(seed), FAULTS[seed % len(FAULTS)]
    primary = int(project.primary()["node"][-1])
    host = chance.choice([primary, *HOSTS, primary]) if seed else primary
    # The host can also return in the middle of the failover.
    duration_s = chance.randrange(1, 30) if seed and chance.random() < 0.3 else None
    print(f"round {seed}: {fault.__name__}, host-{host}, primary on host-{primary}, for {duration_s or 'long'}")
    began = time.monotonic()
    with fault(project, host):
        if duration_s:
            time.sleep(duration_s)
        else:
            visitors.wait_until_served(SERVED_S)
    wait_for("all members", project.expect_members)
    visitors.wait_until_served()
    project.expect_rows(visitors.keys())
    return report(visitors, began)


def report(visitors: Visitors, began: float) -> float:
    gap = visitors.longest_gap(began)
    print(f"  gap of {gap:.1f} s, {len(visitors.keys(began))} commits, {time.monotonic() - began:.0f} s in all")
    for error, count in visitors.errors(began).most_common(3):
        print(f"    {count} x {error}")
    return gap


def play_rounds(project: Project, seeds: range) -> None:
    (project.folder / "orders.sql").write_text(TABLE)
    script = r"""sed -i 's,volumes: \[,&"./orders.sql:/docker-entrypoint-initdb.d/orders.sql:ro"\, ,' compose.yaml"""
    print(project.follow("Replicate the database", before_deploy=script))
    print(project.follow("Keep visitors away from a dead host"))
    visitors, gaps = Visitors(project.cluster), []
    for seed in seeds:
        wait_for("a healthy cluster", project.expect_health)
        wait_for("a visitor on each host", visitors.expect_on_all_hosts)
        gaps.append(play_round(project, visitors, seed))
    print(f"{len(gaps)} rounds, {len(visitors.keys())} commits, none lost; longest gap: {max(gaps):.1f} s")


class Life:
    """The steps of a project that begins with a single database."""

    CHECKSUM = "SELECT count(*), sum(hashtext(id || content)) FROM ballast"

    def __init__(self, project: Project, megabytes: int):
        self.project, self.bucket = project, Bucket(project.cluster.folder)
        project.cluster.wharf("image", "load", project.postgres_image)
        project.sh("wharf up -d")
        # A row has 1 KB, and compresses to a quarter.
        content = "repeat((SELECT string_agg(md5(id || '-' || part), '') FROM generate_series(1, 15) part), 2)"
        rows = f"SELECT id, {content} AS content FROM generate_series(1, {megabytes * 1020}) id"
        project.sql(f"{TABLE} CREATE TABLE ballast AS {rows}")
        self.checksum = project.sql(self.CHECKSUM)
        print(project.sql("SELECT pg_size_pretty(pg_database_size('postgres'))"))
        print(project.follow("Keep visitors away from a dead host"))
        project.sh(f"wharf backup setup {URL}")
        self.visitors = Visitors(project.cluster)
        # The commits that a restore has taken back.
        self.undone: set[str] = set()

    def check(self) -> None:
        self.visitors.wait_until_served()
        self.project.expect_rows(self.visitors.keys() - self.undone)
        for member in self.project.members():
            checksum = self.project.sql(self.CHECKSUM, f"db.{member['slot']}")
            expect(checksum == self.checksum, f"slot {member['slot']} has {checksum}, not {self.checksum}")

    @contextmanager
    def restored(self) -> Iterator[None]:
        """Takes a backup. Later commits may be lost, until the end of the block."""
        saved = self.visitors.keys()
        self.project.sh("wharf backup now")
        wait_for("the end of all backups", self.project.cluster.expect_idle_backups)
        yield
        self.undone |= self.visitors.keys() - saved

    def adoption(self) -> None:
        print(self.project.follow("Replicate the database"))
        print(self.project.follow("Check the result"))
        for port in (2379, 2380, 8008):
            call = f"ssl._create_unverified_context().wrap_socket(socket.create_connection(('db-1', {port}), 9)).recv(1)"
            answer = self.project.sh(f'wharf exec web -- python3 -c "import socket, ssl; {call}"', check=False)
            expect("ALERT" in answer, f"port {port} admits a client without the certificate: {answer}")

    def make_standby_unready(self) -> int:
        """Takes a standby out of the quorum, which it does not repair by itself, and returns its slot."""
        project = self.project
        slot = project.standby()["slot"]
        tag = """sed -i '1s/^{/{"tags": {"nosync": true},/' /run/member/patroni.json"""
        project.sh(f"wharf exec db.{slot} -- {tag}; wharf exec db.{slot} -- patronictl reload db db-{slot} --force")
        wait_for("a problem", lambda: expect(f"db.{slot} on" in str(project.cluster.problems()), "none"))
        print(project.sh("wharf status", check=False))
        return slot

    def stuck_standby(self) -> None:
        project = self.project
        slot = self.make_standby_unready()
        project.release("repairs")
        print(project.sh("wharf up -d"))
        order = re.findall(r"shop/db +slot (\d): replica \w+ stops: replaced", project.sh("wharf events"))[-3:]
        expect(order[0] == str(slot), f"the update did not begin with the unready member {slot}: {order}")
        wait_for("a healthy cluster", project.expect_health)
        slot = self.make_standby_unready()
        print(project.follow("Repair a standby", fill=("data.2", f"data.{slot}")))
        project.sh("wharf wait db")

    def reboots(self) -> None:
        """Runs `wharf host reboot` with a context, because each local socket is away for a time."""
        cluster = self.project.cluster
        install_stand_ins(cluster)
        token = re.search(r"wharf_access_\S+", self.project.sh("wharf token create laptop --role admin"))[0]
        addresses = " ".join(f"--address {server_on(host)}" for host in HOSTS)
        script = f"""unset WHARF_SOCKET; HOME=$TMPDIR/bin; wharf context add prod {addresses} <<<{token}
            wharf host reboot --yes host-1 host-2 host-3"""
        with ThreadPoolExecutor() as pool:
            command = pool.submit(self.project.sh, script)
            while not wait([command], timeout=0.5).done:
                for host in [host for host in HOSTS if path_on(host, "/run/halted").exists()]:
                    cluster.shut_down(host)
                    cluster.switch_on(host)
            print(command.result())

    def restore(self) -> None:
        with self.restored():
            mistake = time.monotonic()
            self.project.sql("TRUNCATE ballast")
            print(self.project.follow("Restore a backup", fill=("2h", f"{int(time.monotonic() - mistake) + 1}s")))

    def lost_host(self) -> None:
        cluster, host = self.project.cluster, int(self.project.primary()["node"][-1])
        switch_off(cluster, host)
        cluster.hosts.remove(host)
        self.visitors.wait_until_served(SERVED_S)
        print(self.project.follow("Replace a host that is lost for good", fill=("host-3", f"host-{host}")))
        cluster.add(4)

    def lost_cluster(self) -> None:
        project = self.project
        with self.restored():
            for host in project.cluster.hosts:
                switch_off(project.cluster, host)
            project.cluster = Cluster(project.cluster.program, (5, 6, 7))
            print(project.sh(f"wharf backup recover-cluster {URL} --key ~/wharf-recovery.key --yes"))
            project.sh("wharf proxy dns keep example.test")

    def way_back(self) -> None:
        # A recovered cluster would pull it.
        self.project.cluster.wharf("image", "load", self.project.postgres_image)
        print(self.project.follow("Go back to a single database"))
        expect(len(self.project.members()) == 1, self.project.members())


LIFE = [Life.adoption, Life.reboots, Life.stuck_standby, Life.restore, Life.lost_host, Life.lost_cluster]
# The second adoption must not use the data that the first group has left.
LIFE += [Life.way_back, Life.adoption]


def play_life(project: Project, megabytes: int) -> None:
    life = Life(project, megabytes)
    for step in LIFE:
        print(f"--- {step.__name__}")
        began = time.monotonic()
        step(life)
        if step is not Life.way_back:
            wait_for("a healthy cluster", project.expect_health)
        life.check()
        report(life.visitors, began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=30, help="default: 30")
    parser.add_argument("--first", type=int, default=0, help="the seed of the first round")
    parser.add_argument("--data", type=int, metavar="MEGABYTES", help="the size of the database")
    arguments = enter_private_host(parser)
    project = Project(Cluster(arguments.wharf))
    try:
        if arguments.data:
            play_life(project, arguments.data)
        else:
            play_rounds(project, range(arguments.first, arguments.first + arguments.rounds))
    except Failure as failure:
        project.print_state()
        sys.exit(f"FAILED: {failure}")
