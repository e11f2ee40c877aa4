"""Tests the decisions of the PostgreSQL block, with stand-ins for Patroni's answers and for the host."""

import importlib
import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest.mock import MagicMock, patch

BLOCK = Path(__file__).parents[3] / "deploy/blocks/postgres"
sys.path.insert(0, str(BLOCK))
os.environ.update(PGDATA="/nonexistent", WHARF_SERVICE="db", WHARF_SLOT="2")
# Only the image has these packages.
for name in ["psutil", "cryptography", "cryptography.hazmat.primitives.serialization"]:
    sys.modules[name] = MagicMock()
sys.modules["cryptography.hazmat.primitives.asymmetric.ed25519"] = MagicMock()
failover, repairs = (importlib.import_module(name) for name in ["failover", "repairs"])

PRIMARY = {"state": "running", "role": "primary"}
STALLED = {"state": "running", "role": "replica", "xlog": {"replayed_location": 7}}
STANDBY = STALLED | {"replication_state": "streaming", "quorum_standby": True}
FAILED = {"state": "start failed", "role": "replica", "database_system_identifier": "1"}
STARTING = FAILED | {"state": "starting"}
PENDING = {"pending_restart_reason": {"max_connections": {"old_value": "200", "new_value": "80"}}}
HOST = {"hangs": False, "is_in_use": False, "exists": True, "admits_standbys": True, "replayed_file": None}


def members(leader="db-3", pending=(), names=("db-1", "db-2", "db-3")):
    roles = {True: {"role": "leader", "state": "running"}, False: {"role": "quorum_standby", "state": "streaming"}}
    return [{"name": name, "pending_restart": name in pending} | roles[name == leader] for name in names]


def repairs_of(*answers, group=None, proven=True, own_settings=True, copies=0, refusals=0, **host):
    """Gives db-2 these answers in turn, one each second for 100 s. Returns the repairs until Patroni has to end."""
    functions = {name: MagicMock(return_value=value) for name, value in (HOST | host).items()}
    with (
        patch.multiple("database", write_durably=MagicMock(), **functions),
        patch.multiple(failover, members=lambda: group or members(), has_own_settings=lambda _: own_settings),
        patch.object(repairs, "is_proven", lambda: proven),
    ):
        member, found = repairs.Repairs([], copies), []
        for now in range(100):
            answer = answers[now % len(answers)] | {"postmaster_start_time": max(len(found), refusals)}
            answer = answer if "state" in answer else {}
            if repair := member.due(answer, failover.state(200 if answer.get("role") == "primary" else 503, answer), now):
                found.append(f"{repair.name} at {now}")
                if repair is not repairs.Repair.RESTART:
                    break
        return ", ".join(found)


class Block(unittest.TestCase):
    def check(self, expected, *answers, **surroundings):
        with self.subTest(answers=answers, **surroundings):
            self.assertEqual(repairs_of(*answers, **surroundings), expected)

    def test_copies_only_a_standby_that_makes_no_progress_beside_a_working_primary(self):
        self.check("COPY at 30", STALLED)
        self.check("COPY at 90", STALLED, copies=2)
        self.check("COPY at 30", STARTING, replayed_file="01")
        self.check("", STARTING)
        self.check("", STANDBY)
        self.check("", *[STALLED] * 25, STANDBY)
        self.check("", *[STALLED] * 25, STALLED | {"xlog": {"replayed_location": 8}})
        self.check("", STALLED, admits_standbys=False)
        self.check("", STALLED, group=members(leader=None))
        self.check("", STALLED, group=members(leader="db-2"))
        self.check("", STALLED | {"pause": True})
        self.check("", STALLED | {"xlog": {"replayed_location": 7, "paused": True}})

    def test_failed_starts_end_a_new_revision_and_renew_the_data_of_a_proven_one(self):
        self.check("FAIL at 10", FAILED, STARTING, proven=False)
        self.check("COPY at 5", FAILED)
        self.check("COPY at 5", {"state": "stopped"})
        self.check("", {"state": "stopped"}, exists=False, proven=False)
        self.check("", FAILED | {"state": "stopped"}, proven=False)
        self.check("", FAILED, is_in_use=True, proven=False)
        self.check("", FAILED, group=members(leader=None))
        self.check("", FAILED, FAILED, STANDBY, proven=False)

    def test_restarts_once_for_its_own_settings_and_in_its_turn(self):
        self.check("RESTART at 0", PRIMARY | PENDING)
        self.check("RESTART at 0, RESTART at 1", PRIMARY | PENDING, refusals=1)
        self.check("RESTART at 5", STANDBY | PENDING, group=members(pending=["db-2"]))
        self.check("RESTART at 5", STANDBY | PENDING, group=members(leader="db-1", pending=["db-2", "db-3"]))
        self.check("", STANDBY | PENDING, group=members(pending=["db-1"]))
        self.check("", STANDBY | PENDING, group=members(pending=["db-3"]))
        self.check("", STANDBY | PENDING, group=members(names=["db-2", "db-3"]))
        self.check("", PRIMARY | PENDING, own_settings=False)
        self.check("", PRIMARY | {"pending_restart_reason": {"shared_buffers": {}}})

    def test_gives_way_only_after_a_long_silence(self):
        self.check("GIVE_WAY at 20", PRIMARY, hangs=True)
        self.check("GIVE_WAY at 60", {})
        self.check("", *[{}] * 50, PRIMARY)
        self.check("", PRIMARY | {"pause": True}, hangs=True)

    def test_refuses_a_setting_that_patroni_would_ignore(self):
        with patch("database.setting", lambda name, _: "20"), self.assertRaisesRegex(SystemExit, "max_connections is 20"):
            failover.shared_settings()

    def test_the_build_refuses_other_versions_of_python_and_patroni(self):
        check = re.search(r"RUN (python3 (.*\\\n)*.*)", (BLOCK / "Dockerfile").read_text())[1]
        cases = [("3, 13", "4.0.7", 0), ("3, 9", "4.0.7", 1), ("3, 11", "3.0.2", 1), ("3, 13", "5.0.0", 1)]
        for python, patroni, code in cases:
            with self.subTest(python=python, patroni=patroni), tempfile.TemporaryDirectory() as folder:
                Path(folder, "sitecustomize.py").write_text(f"import sys; sys.version_info = ({python})")
                script = f"patroni() {{ echo patroni {patroni}; }}; {check}"
                variables = os.environ | {"PYTHONPATH": folder}
                result = subprocess.run(["sh", "-c", script], env=variables, capture_output=True, check=False)
                self.assertEqual((result.returncode, b"Debian 13" in result.stderr), (code, code == 1))


if __name__ == "__main__":
    unittest.main()
