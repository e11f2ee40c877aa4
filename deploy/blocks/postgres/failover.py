"""The settings of Patroni, and the calls of its API.

A commit returns when one standby has it too. Patroni promotes only a standby that has all such commits.
"""

import functools
import http.client
import json
import ssl
import subprocess
import sys

import database
import etcd
import group

# PostgreSQL's settings that all members take from etcd. A member publishes its values when it starts.
SHARED = """max_connections max_locks_per_transaction max_prepared_transactions max_replication_slots max_wal_senders
    max_worker_processes track_commit_timestamp wal_level wal_keep_size hba_file ident_file""".split()  # noqa: SIM905
# Patroni would silently replace lower values by its defaults.
LOWEST = {"max_connections": 25, "max_locks_per_transaction": 32, "max_replication_slots": 4, "max_wal_senders": 3}
LOWEST |= {"max_worker_processes": 2, "wal_keep_size": 16}
SETTINGS_KEY = f"/service/{group.SERVICE}/config"
NO_PRIMARY = "the standby receives no changes from a primary"


@functools.cache
def shared_settings(*arguments: str) -> dict[str, str]:
    parameters = {name: database.setting(name, list(arguments)) for name in SHARED}
    # A standby can catch up from this many megabytes of the log. Replication slots would outlast a return to one server.
    if parameters["wal_keep_size"] == "0":
        parameters["wal_keep_size"] = "1024"
    for name, lowest in LOWEST.items():
        if int(parameters[name]) < lowest:
            sys.exit(f"member: {name} is {parameters[name]}, but Patroni needs at least {lowest}")
    return parameters


def has_own_settings(arguments: list[str]) -> bool:
    """Whether the settings of the group are those that this member would publish."""
    return call("GET", "/config")[1].get("postgresql", {}).get("parameters") == shared_settings(*arguments)


def publish_settings(arguments: list[str]) -> bool:
    """Stores the settings of the whole group in etcd, and returns whether that has worked."""
    if (stored := etcd.ask("localhost", "get", SETTINGS_KEY, "--print-value-only")) is None:
        return False
    parameters = shared_settings(*arguments)
    settings = {
        # The lowest values that Patroni accepts. A lost primary is replaced after `ttl` seconds.
        "ttl": 20,
        "loop_wait": 2,
        "retry_timeout": 8,
        "primary_start_timeout": 20,
        "synchronous_mode": "quorum",
        # See `require_standby`.
        "synchronous_mode_strict": json.loads(stored.strip() or "{}").get("synchronous_mode_strict", False),
        # The quorum has all commits, however far it is behind a large transaction.
        "maximum_lag_on_failover": 2**62,
        "failsafe_mode": True,
        "ignore_slots": [{"type": "logical"}, {"type": "physical"}],
        "postgresql": {"use_slots": False, "use_pg_rewind": True, "parameters": parameters},
    }
    return etcd.ask("localhost", "put", SETTINGS_KEY, json.dumps(settings)) is not None


def require_standby() -> bool:
    """Makes commits wait while there is no standby. Until a new group has its first one, the primary commits alone."""
    return call("PATCH", "/config", {"synchronous_mode_strict": True})[0] == 200


def command(options: dict[str, str]) -> list[str]:
    """Writes the settings of this member. They have no `bootstrap`, so Patroni never creates a database."""
    own_file = options.get("config_file", str(database.FOLDER / "postgresql.conf"))
    defaults = {"unix_socket_directories": database.SOCKETS, "wal_receiver_timeout": "10s", "wal_sender_timeout": "10s"}
    login = {"username": database.ROLE, "password": database.PASSWORD}
    files = {"certfile": group.CERTIFICATE, "keyfile": group.PRIVATE_KEY}
    settings = {
        "scope": group.SERVICE,
        "name": group.NAME,
        "log": {"deduplicate_heartbeat_logs": True},
        "watchdog": {"mode": "off"},
        "etcd3": {"hosts": "localhost:2379", "use_proxies": True, "protocol": "https"}
        | {"cacert": group.CERTIFICATE, "cert": group.CERTIFICATE, "key": group.PRIVATE_KEY},
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{group.NAME}:8008", **files}
        | {"cafile": group.CERTIFICATE, "verify_client": "required"},
        "ctl": files,
        "postgresql": {
            "listen": f"*:{database.PORT}",
            "connect_address": f"{group.NAME}:{database.PORT}",
            "data_dir": str(database.FOLDER),
            # Patroni's own file includes yours, which stays fit for a single server.
            "config_dir": str(group.RUN),
            "custom_conf": own_file,
            "pgpass": str(group.RUN / "pgpass"),
            "parameters": defaults | {name: value for name, value in options.items() if name != "config_file"},
            "database": database.ROLE,
            "authentication": {"superuser": login, "replication": login},
            "use_unix_socket": True,
            "use_unix_socket_repl": True,
            "basebackup": {"checkpoint": "fast"},
            "bin_name": {program: str(group.RUN / program) for program in database.COPY_PROGRAMS},
            "remove_data_directory_on_rewind_failure": True,
        },
    }
    for program in database.COPY_PROGRAMS:
        (group.RUN / program).unlink(missing_ok=True)
        (group.RUN / program).symlink_to("/usr/local/bin/member")
    # After a crash, Patroni needs this file before it writes it.
    (group.RUN / "postgresql.conf").write_text(f"include '{own_file}'\n")
    (group.RUN / "patroni.json").write_text(json.dumps(settings, ensure_ascii=False))
    return ["patroni", str(group.RUN / "patroni.json")]


def call(method: str, path: str, body: dict | None = None) -> tuple[int, dict]:
    """Returns the status and the answer of this member's Patroni, or the status 0."""
    tls = ssl.create_default_context(cafile=group.CERTIFICATE)
    tls.load_cert_chain(group.CERTIFICATE, group.PRIVATE_KEY)
    connection = http.client.HTTPSConnection("localhost", 8008, timeout=5, context=tls)
    try:
        connection.request(method, path, body and json.dumps(body))
        response = connection.getresponse()
        return response.status, json.load(response)
    except (OSError, http.client.HTTPException, ValueError):
        return 0, {}
    finally:
        connection.close()


def members() -> list[dict]:
    return call("GET", "/cluster")[1].get("members", [])


def primary() -> str | None:
    return next((member["name"] for member in members() if member["role"] == "leader"), None)


def state(status: int, answer: dict) -> str:
    """Turns the result of `GET /primary` into `primary`, `standby` if this member could take over, or the reason why not."""
    if answer.get("state") != "running":
        return f"PostgreSQL is not running: {answer.get('state', 'Patroni does not answer')}"
    if status == 200 and answer["role"] == "primary":
        return "primary"
    if answer.get("replication_state") != "streaming":
        return NO_PRIMARY
    if answer.get("pause"):
        return "failovers are switched off; `patronictl resume` switches them on"
    if answer["xlog"].get("paused"):
        return "the standby has paused its replay"
    return "standby" if answer.get("quorum_standby") else "the standby is catching up"


def leave() -> None:
    first = group.NAMES[0]
    if primary() != first:
        subprocess.run(["patronictl", "switchover", "--candidate", first, "--force"], check=False)
    if primary() == first:
        subprocess.run(["patronictl", "pause", "--wait"], check=False)
    if primary() != first or not call("GET", "/config")[1].get("pause"):
        sys.exit(f"member: {first} is not the fixed primary; repeat this when all members are ready")
    print(f"{first} stays the primary. Deploy the single server now, or go on with `patronictl resume`.")
