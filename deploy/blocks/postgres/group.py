"""The place of this member in its group, as wharf states it, and the credentials that all members share."""

import hmac
import os
import shutil
import sys
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
)

# Empty under Docker.
SERVICE = os.environ.get("WHARF_SERVICE", "")
# `first`, `restored` or `join`.
START = os.environ.get("WHARF_START", "")
# Each restore begins a new group.
ID = os.environ.get("WHARF_GROUP", "")
NAME = f"{SERVICE}-{os.environ.get('WHARF_SLOT')}"
NAMES = [f"{SERVICE}-{slot}" for slot in (1, 2, 3)]
OTHERS = [name for name in NAMES if name != NAME]
KEY = os.environ.get("MEMBER_KEY", "")

RUN = Path("/run/member")
STATE = Path("/var/lib/member") / f"group-{ID}"
# The members present this certificate, and trust no other.
CERTIFICATE = str(RUN / "member.crt")
PRIVATE_KEY = str(RUN / "member.key")
KEY_MARK = STATE / "key"
NEW_KEY = "DB_MEMBER_KEY has changed, so this member works only once all have it: `wharf compose down db`, and deploy"


def check() -> None:
    if not START or not ID:
        sys.exit("member: only a replica of a service with `replication: full` can run a member")
    if NAME not in NAMES:
        sys.exit(f"member: a group has three members, and {NAME} would be a further one; set `replicas: 3`")
    if len(KEY) < 32:
        sys.exit("member: DB_MEMBER_KEY has fewer than 32 characters; create one with `openssl rand -hex 32`")


def secret(purpose: str) -> bytes:
    """Returns 32 bytes that only the members of this group know, and not those of a group before a restore."""
    return hmac.digest(KEY.encode(), f"{purpose} {SERVICE} {ID}".encode(), "sha256")


def has_new_key() -> bool:
    return KEY_MARK.exists() and KEY_MARK.read_bytes() != secret("mark")


def accept_key() -> None:
    KEY_MARK.write_bytes(secret("mark"))


def prepare() -> None:
    """Removes the state of earlier groups, and writes the certificate, which has the same bytes on all members."""
    for folder in set(STATE.parent.glob("group-*")) - {STATE}:
        shutil.rmtree(folder)
    STATE.mkdir(exist_ok=True)
    key = Ed25519PrivateKey.from_private_bytes(secret("certificate"))
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "member")])
    begin, end = (datetime(year, 1, 1, tzinfo=UTC) for year in (2000, 9999))
    names = x509.SubjectAlternativeName([x509.DNSName(name) for name in ["localhost", *NAMES]])
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, begin, end)
    certificate = builder.add_extension(names, critical=False).sign(key, None)
    Path(CERTIFICATE).write_bytes(certificate.public_bytes(Encoding.PEM))
    Path(PRIVATE_KEY).write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
