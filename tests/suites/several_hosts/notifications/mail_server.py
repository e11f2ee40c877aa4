"""Serves SMTP with aiosmtpd on 192.0.2.2 until its input ends: TLS on port 465, STARTTLS on 587, and no TLS on 25.

The working directory has `cert.pem` and `key.pem`. Each message adds a line of JSON to the file `mailbox`.
"""

import email.policy
import json
import ssl
import sys
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

LOGIN = (b"ops@a.test", b"T0secret1path/%@")


class Handler:
    def __init__(self):
        self.greylist = {"busy@b.test"}

    async def handle_RCPT(self, _server, _session, envelope, address, _options):
        if address == "gone@b.test":
            return "550 5.1.1 No such user"
        if address in self.greylist:
            self.greylist.remove(address)
            return "451 4.7.1 Come back later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.strict)
        entry = {
            "to": envelope.rcpt_tos,
            "hasLogin": bool(session.authenticated),
            "subject": message["Subject"],
            "text": message.get_content(),
        }
        store(entry)
        return "250 OK"


def store(entry):
    with open("mailbox", "a") as mailbox:
        print(json.dumps(entry), file=mailbox)


def authenticate(_server, _session, _envelope, _mechanism, data):
    return AuthResult(success=(data.login, data.password) == LOGIN, handled=False)


tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
tls.load_cert_chain("cert.pem", "key.pem")
handler = Handler()
for port, options in {
    # aiosmtpd counts only STARTTLS as encryption.
    465: {"ssl_context": tls, "auth_require_tls": False, "auth_exclude_mechanism": ["LOGIN"]},
    587: {"tls_context": tls, "require_starttls": True, "auth_required": True, "auth_exclude_mechanism": ["PLAIN"]},
    25: {},
}.items():
    controller = Controller(
        handler, "192.0.2.2", port, server_hostname="mail.test", ready_timeout=60, authenticator=authenticate, **options
    )
    controller.start()
Path("mailbox").touch()
sys.stdin.read()
