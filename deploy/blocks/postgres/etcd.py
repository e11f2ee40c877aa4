"""The etcd of this member, in which Patroni elects the primary.

The founder starts an etcd of its own. The others join as learners, which have no vote until they have caught up, so an
interrupted join never costs the quorum.
"""

import json
import subprocess
import time

import group

DATA = group.STATE / "etcd"


def has_data() -> bool:
    return (DATA / "member/wal").exists()


def peer_url(name: str) -> str:
    return f"https://{name}:2380"


def command(others: list[str]) -> list[str]:
    """`others` are the names of the members that this one joins. An etcd with data knows them already."""
    options = {
        "name": group.NAME,
        "data-dir": DATA,
        "initial-cluster": ",".join(f"{name}={peer_url(name)}" for name in [group.NAME, *others]),
        "initial-cluster-state": "existing" if others else "new",
        "initial-advertise-peer-urls": peer_url(group.NAME),
        "advertise-client-urls": f"https://{group.NAME}:2379",
        "listen-peer-urls": "https://0.0.0.0:2380",
        "listen-client-urls": "https://0.0.0.0:2379",
        # The certificate is the proof. The address of a member changes with each update.
        "experimental-peer-skip-client-san-verification": "true",
        "pre-vote": "true",
        "auto-compaction-retention": "1h",
        "snapshot-count": 5000,
        "logger": "zap",
        "log-level": "error",
    }
    for side in ("", "peer-"):
        options[f"{side}cert-file"] = options[f"{side}trusted-ca-file"] = group.CERTIFICATE
        options[f"{side}key-file"] = group.PRIVATE_KEY
        options[f"{side}client-cert-auth"] = "true"
    return ["etcd", *(f"--{name}={value}" for name, value in options.items())]


def ask(host: str, *words: str) -> str | None:
    """Returns the output of etcdctl, or `None` if it has failed."""
    tls = [f"--cacert={group.CERTIFICATE}", f"--cert={group.CERTIFICATE}", f"--key={group.PRIVATE_KEY}"]
    line = ["etcdctl", f"--endpoints=https://{host}:2379", "--command-timeout=3s", *tls, *words]
    result = subprocess.run(line, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        print(f"member: etcd of {host}: {' '.join(words[:2])}:", *result.stderr.splitlines()[-1:], flush=True)
        return None
    return result.stdout


def ask_about_members(*words: str) -> dict[str, dict]:
    """Runs `etcdctl member` at another member. Returns all members by their URL, or none if it has failed."""
    for name in group.OTHERS:
        if answer := ask(name, "member", *words, "--write-out=json"):
            return {member["peerURLs"][0]: member for member in json.loads(answer)["members"]}
    return {}


def join() -> list[str]:
    """Waits until the group has accepted this member as a new learner, and returns the names of the others."""
    own_url = peer_url(group.NAME)
    while True:
        members = ask_about_members("list")
        # A member that has lost its data has forgotten its votes, so it must not keep its id.
        if own_url in members:
            ask_about_members("remove", f"{members[own_url]['ID']:x}")
        elif members and not any(member.get("isLearner") for member in members.values()):
            members = ask_about_members("add", group.NAME, "--learner", f"--peer-urls={own_url}")
            if members:
                return [name for name in group.OTHERS if peer_url(name) in members]
        time.sleep(1)


def become_voter() -> bool:
    """Returns whether this member has a vote, and otherwise asks for one."""
    if not (answer := ask("localhost", "endpoint", "status", "--write-out=json")):
        return False
    status = json.loads(answer)[0]["Status"]
    promotions = (ask(name, "member", "promote", f"{status['header']['member_id']:x}") for name in group.OTHERS)
    return not status.get("isLearner") or any(promotions)
