"""Follows the tutorial and the guides with their own commands and Compose files, and checks the results from outside.

Needs `tests/prepare tools applications backups`. DNS, the CA, the registry, the bucket and the receiver are servers in
the private host. `postgres:17` is Debian's PostgreSQL, and the application is a CGI script that lists a table.
"""

import argparse
import json
import os
import re
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread

from scenarios.harness.cluster import (
    HOST,
    REPOSITORY,
    Failure,
    enter_private_host,
    expect,
    path_on,
    run,
    wait_for,
)
from scenarios.harness.images import write_image

# A page, a text in its blocks that do not run here, and the reason. An empty text stands for all blocks.
SKIPPED = [
    ("guides/compose", "", "several_hosts/compose_page.rs runs it"),
    ("guides/move-a-live-site", "", "the scenario move-site runs it"),
    ("guides/survive-the-loss-of-a-host", "", "the scenario failover --data runs it"),
    ("start/tour", "", "one_machine/readme.rs and several_hosts/readme.rs run it"),
    ("guides/deploy-from-ci", "--issuer github", "it needs GitHub; one_machine/recipes.rs has its own issuer"),
    ("guides/manifests-to-ci", "--env-file", "the page has no such files; program/compose.rs tests the flag"),
    ("guides/manifests-to-ci", "kustomize", "the page has no overlays; one_machine/generators.rs has its own"),
]
OUTSIDE, PROJECT = Path("/srv/outside"), Path("/srv/shop")
CREDENTIAL = "of-the-test"
SERVERS = r"""
request='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$request -subj /CN=outside -keyout ca.key -out ca.pem
$request -subj /CN=server -CA ca.pem -CAkey ca.key -keyout private.key -out public.crt \
    -addext 'subjectAltName=DNS:*.example.com,IP:192.0.2.2' -addext basicConstraints=CA:FALSE
mkdir -p s3/backups certs wharf; cp private.key public.crt certs; touch messages
echo '{"pebble": {"listenAddress": "192.0.2.2:14000", "managementListenAddress": "192.0.2.2:15000",
    "certificate": "public.crt", "privateKey": "private.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json
echo '{version: 0.1, storage: {filesystem: {rootdirectory: /srv/outside/registry}},
    http: {addr: "192.0.2.2:5000", tls: {certificate: public.crt, key: private.key}}}' >registry.yml
printf '[storage]\ndriver="vfs"\ngraphroot="/srv/outside/built"\nrunroot="/run/built"\n' >storage.conf
ip address add 192.0.2.3/24 dev test0
pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv4= -defaultIPv6= \
    -dns01 192.0.2.2:53 -management 192.0.2.2:8055 &>dns.log &
PEBBLE_VA_NOSLEEP=1 pebble -strict -config pebble.json -dnsserver 192.0.2.2:53 &>pebble.log &
docker-registry serve registry.yml &>registry.log &
MINIO_ROOT_USER=$CREDENTIAL MINIO_ROOT_PASSWORD=$CREDENTIAL MINIO_UPDATE=off MINIO_BROWSER=off \
    "$REPOSITORY/target/backups/bin/minio" server --address 192.0.2.2:443 --certs-dir certs s3 &>minio.log &
get='curl -fsS --retry 7 --retry-all-errors'
$get https://192.0.2.2/minio/health/cluster https://192.0.2.2:5000/v2/
$get https://192.0.2.2:15000/roots/0 -o pebble.pem; cat pebble.pem >>ca.pem
"""
FILES = r"""
for home in /srv/{alice,bob,runner,spare}; do
    mkdir -p $home/.local/bin; ln -s "$REPOSITORY/tests/fixtures/ssh/ssh" $home/.local/bin; cp "$PROGRAM" $home/.local/bin/wharf
    ssh-keygen -q -t ed25519 -N '' -f $home/key
    printf '%s\n' "IdentityFile $home/key" "UserKnownHostsFile $home/known" 'StrictHostKeyChecking accept-new' >$home/config
done
mkdir root; tar -C root -xf "$REPOSITORY/target/applications/small.tar.gz"
cp "$REPOSITORY/tests/fixtures/applications/postgres/entrypoint" root/start; tar -C root -cf layer.tar .
psql=/usr/lib/postgresql/15/bin/psql
mkdir -p /srv/shop/root/bin; cp /bin/busybox root$psql /srv/shop/root/bin; ln -s busybox /srv/shop/root/bin/sh
chroot root sh -c "tar -ch \$(ldd $psql | grep -o '/[^ ]*')" | tar -C /srv/shop/root -x
cd /srv/shop; git init -q; git remote add origin https://git.example.com/acme/shop
"""
APPLICATION = {
    "Dockerfile": """FROM scratch
COPY root /
COPY index.cgi migrate /app/cgi-bin/
WORKDIR /app/cgi-bin
STOPSIGNAL SIGKILL
CMD ["/bin/busybox", "{program}", "-f", "-vv", "-p", "8000", "-h", "/app"]
""",
    "index.cgi": r"""#!/bin/sh
rows=$(/bin/psql "$DATABASE_URL" -Atc '{query}') || printf 'Status: 500 Failed\r\n'
printf 'Content-Type: text/plain\r\n\r\n'; echo {version} $rows
""",
    "migrate": """#!/bin/sh
exec psql "$DATABASE_URL" -c "{migration}"
""",
}
BLOG = """FROM scratch
COPY busybox index.html /
STOPSIGNAL SIGKILL
CMD ["/busybox", "httpd", "-f", "-p", "8080"]
"""
MIGRATION = "CREATE TABLE IF NOT EXISTS orders AS SELECT 'tea' AS item"
followed: set[tuple[str, int]] = set()


def sh(script: str, code: int = 0, user: str = "alice", cwd: Path = PROJECT, **variables) -> str:
    """Runs a script on the laptop of a user, checks its exit code, and returns all its output."""
    variables |= {"HOME": f"/srv/{user}", "USER": user, "PATH": f"/srv/{user}/.local/bin:/usr/sbin:/usr/bin"}
    variables |= dict.fromkeys(["SSL_CERT_FILE", "CURL_CA_BUNDLE"], OUTSIDE / "ca.pem")
    variables |= {"CONTAINERS_STORAGE_CONF": OUTSIDE / "storage.conf", "TMPDIR": os.environ["TMPDIR"]}
    result = run("bash", "-eo", "pipefail", "-c", f"exec 2>&1\n{script}", check=False, cwd=cwd, env=variables)
    expect(result.returncode == code, f"{script}\n{result.stdout}exit code {result.returncode}, not {code}")
    return result.stdout.strip()


def has(text: str, *parts: str) -> None:
    expect(all(part in text for part in parts), f"expected {parts} in:\n{text}")


def same(observed: object, expected: object) -> None:
    expect(observed == expected, f"expected {expected!r}, observed {observed!r}")


class Page:
    def __init__(self, name: str):
        text = (REPOSITORY / f"deploy/{name}.md").read_text()
        blocks = re.findall(r"^ *```(\w*)\n(.*?)^ *```", text, re.MULTILINE | re.DOTALL)
        self.name, self.examples = name, [block for kind, block in blocks if kind == "yaml"]
        self.scripts = [block for kind, block in blocks if kind not in ("yaml", "text")]

    def edit_project(self) -> "Page":
        """Puts the services and volumes of the page into compose.yaml, in place of those with the same names."""
        file, sections = PROJECT / "compose.yaml", {}
        file.touch()
        for heading, body in re.findall(r"(\S.*\n)((?: .*\n)*)", file.read_text() + "".join(self.examples)):
            sections.setdefault(heading, {}).update(re.findall(r"(  \w+:)(.*\n(?:   .*\n)*)", body))
        file.write_text("".join(key + "".join(map("".join, items.items())) for key, items in sections.items()))
        return self

    def run(self, part: str, fill: tuple[str, str] = ("…", CREDENTIAL), **options) -> str:
        """Runs the first block that contains `part`. `fill` replaces a value that a reader would choose."""
        has("".join(self.scripts), part)
        index, script = next(block for block in enumerate(self.scripts) if part in block[1])
        print(f"--- {time.strftime('%T')} {self.name}\n{script}")
        # A reader confirms these plans on a terminal.
        script = re.sub(r"recover-(host|cluster)", r"\g<0> --yes", script)
        print(output := sh(script.replace(*fill), **options))
        followed.add((self.name, index))
        return output


class Web(SimpleHTTPRequestHandler):
    """Serves the release, and records notifications."""

    def do_POST(self) -> None:
        with open(OUTSIDE / "messages", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response_only(204)
        self.end_headers()


@contextmanager
def notified(*parts: str):
    (OUTSIDE / "messages").write_text("")
    yield
    wait_for("a notification", lambda: has((OUTSIDE / "messages").read_text(), *parts))
    print((OUTSIDE / "messages").read_text())


def point(name: str, *addresses: str) -> None:
    record = json.dumps({"host": f"{name}.example.com", "addresses": addresses})
    sh(f"curl -fsS --data '{record}' http://192.0.2.2:8055/{{clear-a,add-a}}")


def point_shop(*hosts: int) -> None:
    point("shop", *(f"10.77.0.1{host}" for host in hosts))


def set_up(program: Path) -> None:
    OUTSIDE.mkdir()
    sh(FILES + f"cd {OUTSIDE}" + SERVERS, cwd=OUTSIDE, REPOSITORY=REPOSITORY, PROGRAM=program, CREDENTIAL=CREDENTIAL)
    for name, address in [("s3", "192.0.2.2"), ("ntfy", "192.0.2.3"), ("files", "192.0.2.3")]:
        point(name, address)
    server = ThreadingHTTPServer(("192.0.2.3", 443), partial(Web, directory=OUTSIDE))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(OUTSIDE / "public.crt", OUTSIDE / "private.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    Thread(target=server.serve_forever, daemon=True).start()
    publish_postgres("first")


def publish_postgres(edition: str) -> None:
    config = {"Cmd": ["/start"], "StopSignal": "SIGINT", "Volumes": {"/var/lib/postgresql/data": {}}}
    config["Env"] = ["PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin", f"EDITION={edition}"]
    archive = write_image(OUTSIDE / "postgres.tar", "postgres:17", OUTSIDE / "layer.tar", config)
    sh(f"skopeo copy docker-archive:{archive} docker://192.0.2.2:5000/library/postgres:17")


def boot(*hosts: int) -> None:
    """Starts hosts with sshd and the stand-in for systemd. They trust the test's CA, and pull from its registry."""
    systemctl, no_registry = (REPOSITORY / "tests/fixtures/ssh/systemctl").read_text(), '"WHARF_REGISTRIES": "none"'
    has(systemctl, no_registry)
    mirror = '"WHARF_REGISTRY_MIRRORS": "docker.io=https://192.0.2.2:5000"'
    files = {
        "/opt/local/bin/systemctl": systemctl.replace(no_registry, mirror),
        "/opt/local/bin/systemd-run": '#!/bin/sh\nshift 5; exec "$@"',
        "/etc/ssl/certs/ca-certificates.crt": (OUTSIDE / "ca.pem").read_text(),
        "/root/.ssh/authorized_keys": sh("cat /srv/{alice,spare}/key.pub") + "\n",
    }
    script = """mkdir -p /run/systemd/system /run/sshd; mount --bind /opt/local /usr/local; chmod 755 /usr/local/bin/*
        usermod -p '*' root; ssh-keygen -A; /usr/sbin/sshd -f /dev/null"""
    for host in hosts:
        run(HOST, "boot", host)
        for path, content in files.items():
            path_on(host, path).parent.mkdir(parents=True, exist_ok=True)
            path_on(host, path).write_text(content)
        run(HOST, "on", host, "sh", "-ec", script)
        point(f"host-{host}", f"10.77.0.1{host}")


def develop(version: str, query: str = "TABLE orders", migration: str = MIGRATION, program: str = "httpd") -> None:
    for name, text in APPLICATION.items():
        (PROJECT / name).write_text(text.format(version=version, query=query, migration=migration, program=program))
        (PROJECT / name).chmod(0o755)


def sql(statement: str) -> str:
    return sh(f'wharf exec shop/db -- psql -U postgres -Atc "{statement}"')


def replicas(service: str, field: str) -> set[str]:
    return set(sh(f"wharf ps -n shop {service} -o 'jsonpath={{[*].{field}}}'").split())


def visit(options: str = "") -> str:
    return sh(f"curl -fsS -m 40 --cacert {OUTSIDE}/pebble.pem {options} https://shop.example.com/")


@contextmanager
def visitors():
    """Requests the site twice a second, and fails if one request does."""

    def keep_visiting() -> None:
        while not done.wait(0.5):
            visit()

    done = Event()
    with ThreadPoolExecutor() as pool:
        visits = pool.submit(keep_visiting)
        try:
            yield
        finally:
            done.set()
        visits.result()


def wait_until_healthy() -> None:
    wait_for("the end of all problems", lambda: sh("wharf status"))


def tutorial() -> None:
    page = Page("start/tutorial").edit_project()
    boot(1, 2, 3)
    point_shop(1)
    develop("v1", query="SELECT 42")
    page.run("openssl")
    page.run("host add")
    sh("wharf proxy configure --acme-directory https://192.0.2.2:14000/dir")
    page.run("curl")
    has(page.run("wharf ps"), "PostgreSQL", "host-1")
    with visitors():
        develop("v2", query="SELECT 42")
        page.run("rollout history")
        page.run("rebalance")
        same(replicas("web", "node"), {"host-1", "host-2", "host-3"})
        same({visit(f"--connect-to ::host-{host}.example.com") for host in (1, 2, 3)}, {"v2 42"})
        point_shop(1, 2, 3)
        page.run("backup setup")
        with notified("test"):
            page.run("notify add")
        with notified("shop/web"):
            develop("crashes", program="missing")
            has(page.run("rollout history", code=3), "applet not found")
    same(visit(), "v2 42")


def migrate() -> None:
    page = Page("guides/migrate-a-database").edit_project()
    with visitors():
        develop("v3")
        page.run("up -d")
        develop("fails", migration="NONSENSE")
        has(page.run("up -d", code=3), "syntax error")
        same(visit(), "v3 tea")
        develop("v3")
        page.run("up -d")
        page.run("backup now")
        has(page.run("compose run"), "already exists")


def dump() -> None:
    page = Page("guides/dump-and-restore").edit_project()
    has(page.run("job run"), "30 2 * * *")
    same(sql("DELETE FROM orders"), "DELETE 1")
    sql("ALTER TABLE orders ADD PRIMARY KEY (item); CREATE TABLE later (item text REFERENCES orders)")
    page.run("pg_restore")
    same(visit(), "v3")
    page.run("RENAME")
    same(visit(), "v3 tea")


def deploy_from_ci() -> None:
    with_env_file = (PROJECT / "compose.yaml").read_text()
    page = Page("guides/deploy-from-ci").edit_project()
    page.run("secret set")
    token = re.search(r"wharf_access_\S+", page.run("token create"))[0]
    develop("v4")
    sh("git -c user.name=a -c user.email=a@example.com commit -qm v4 --allow-empty")
    sh("cp -a . /srv/runner/job; rm /srv/runner/job/.env")
    with visitors():
        page.run("up -d", user="runner", cwd=Path("/srv/runner/job"), WHARF_TOKEN=token)
    same(visit(), "v4 tea")
    (PROJECT / "compose.yaml").write_text(with_env_file)


def manifests_to_ci() -> None:
    page, folder = Page("guides/manifests-to-ci"), Path("/srv/blog")
    laptop = {"fill": ("docker ", "podman "), "cwd": folder, "WHARF_NAMESPACE": "blog"}

    def commit(text: str) -> str:
        (folder / "index.html").write_text(text)
        script = f"git -c user.name=a -c user.email=a@example.com commit -qm {text} --allow-empty; git rev-parse HEAD"
        return sh(script, cwd=folder)

    sh(f"git init -q {folder}; cp /bin/busybox {folder}; echo key >~/api-key.txt")
    (folder / "Dockerfile").write_text(BLOG)
    (folder / "service.yaml").write_text(page.examples[0])
    point("blog", "10.77.0.11")
    commit("first")
    page.run("secret set", cwd=folder)
    has(page.run("wharf diff", **laptop), "first")
    token = re.search(r"wharf_access_\S+", sh("wharf token create blog --role ci --namespace blog"))[0]
    revision = commit("second")
    page.run("--refuse-older", user="runner", WHARF_TOKEN=token, GITHUB_SHA=revision, **laptop)
    same(sh("curl -fsS https://blog.example.com/"), "second")
    has(page.run("rollout undo", **laptop), revision[:7])
    same(sh("curl -fsS https://blog.example.com/"), "first")
    sh("wharf delete --all namespace/blog")


def give_access() -> None:
    page = Page("guides/give-access")
    sh("cp /srv/bob/key.pub ~/bob.pub")
    token = re.search(r"wharf_access_\S+", page.run("token create"))[0]
    page.run("context add", fill=("add prod", f"add prod <<<{token}"), user="bob", cwd=Path("/srv/bob"))
    develop("v5")
    sh("wharf up -d", user="bob")
    same(visit(), "v5 tea")
    has(page.run("revoke"), "apply")
    has(sh("wharf ps", code=1, user="bob"), "token")


def release() -> None:
    page = Page("guides/release-in-steps").edit_project()
    develop("v6")
    with visitors():
        for decision, result in [("abort", "v5 tea"), ("promote", "v6 tea")]:
            page.run("up -d", code=10)
            answers = [visit() for _ in range(150)]
            expect(0 < answers.count("v6 tea") < 50, answers)
            page.run("rollout status", code=10)
            page.run(decision)
            same({visit() for _ in range(20)}, {result})
        page.run("undo")
    same(visit(), "v5 tea")
    develop("v5")
    Page("start/tutorial").edit_project()


def site_is_down() -> None:
    page = Page("guides/site-is-down")
    sql("ALTER TABLE orders RENAME TO mislaid")
    with notified("shop"):
        wait_for("a problem", lambda: sh("curl -s https://shop.example.com/; wharf status", code=13))
        page.run("wharf status", code=13)
        has(page.run("curl"), " 500")
        has(page.run("get routes"), "valid")
        page.run("describe")
        has(page.run("logs"), '"orders" does not exist')
    sql("ALTER TABLE mislaid RENAME TO orders")
    with visitors():
        wait_until_healthy()


def upgrade() -> None:
    page, before = Page("guides/upgrade"), replicas("", "containers[0].pid")
    # The laptop has no Rust, so this release lists no libraries. The tests of releases check that list.
    cargo = Path("/srv/alice/.local/bin/cargo")
    cargo.write_text("""#!/bin/sh\necho '{"packages": [], "resolve": {"nodes": []}}'""")
    cargo.chmod(0o755)
    # An appended byte makes it another program.
    script = """file=wharf-linux-$(dpkg --print-architecture); cp ~/.local/bin/wharf $file; echo >>$file
        RELEASE_URL=https://files.example.com/wharf "$INDEX" ."""
    sh(script, cwd=OUTSIDE / "wharf", INDEX=REPOSITORY / "deploy/releasing/index")
    page.run("install")
    with visitors():
        page.run("cluster upgrade")
    for host in (1, 2, 3):
        sh(f"cmp {OUTSIDE}/wharf/wharf-linux-*64 {path_on(host, '/usr/local/bin/wharf')}")
    same(replicas("", "containers[0].pid"), before)
    publish_postgres("second")
    page.run("--pull")
    same((sh("wharf exec shop/db -- printenv EDITION"), visit()), ("second", "v5 tea"))


def upgrade_postgres() -> None:
    """The image stays the same, because Debian has only one major version."""
    page, restore = Page("guides/upgrade"), Page("guides/dump-and-restore")
    sql("INSERT INTO orders VALUES ('rice')")
    page.run("maintenance on")
    sh(r"""sed -Ei.old 's/(^  |")data:/\1data-2:/' compose.yaml; mv compose.yaml.old ~""")
    has(sh("wharf up -d db", 1), "a new and empty one")
    page.run("up -d db")
    restore.run("pg_restore")
    restore.run("RENAME")
    same(visit(), "v5 tea rice")
    has(sh("wharf backup now"), "shop/data-2")
    sql("DELETE FROM orders")
    sh("mv ~/compose.yaml.old compose.yaml; wharf up -d; wharf volume rm shop/data-2")
    same(sql("DELETE FROM orders WHERE item = 'rice'"), "DELETE 1")


def put_database_on(node: str) -> None:
    if replicas("db", "node") != {node}:
        sh(f"wharf volume move shop/data {node}")
        wait_for("the database", visit)


def maintain() -> None:
    page = Page("guides/maintain-a-host").edit_project()
    put_database_on("host-2")
    with visitors():
        page.run("up -d")
    point_shop(1, 3)
    with visitors(), ThreadPoolExecutor() as pool:
        # The hosts have no package mirror.
        reboot = pool.submit(page.run, "host reboot", fill=("--run '", "host-2 --run 'exit; "))
        while not reboot.done() and not path_on(2, "/run/halted").exists():
            time.sleep(0.2)
        if not reboot.done():
            run(HOST, "off", 2)
            same(visit(), "v5 tea")
            boot(2)
            run(HOST, "on", 2, "/usr/local/bin/systemctl", "enable", "wharf-server", "wharf-agent")
        has(reboot.result(), "host-2 is back")
        boot(4)
        wait_until_healthy()
        page.run("host add")
    point_shop(2, 3, 4)
    sh("wharf volume move shop/dumps host-4")
    put_database_on("host-1")
    with visitors():
        page.run("host rm")
    run(HOST, "off", 1)
    same(visit("--connect-to ::host-4.example.com"), "v5 tea")


def change_password() -> None:
    page = Page("guides/change-a-password").edit_project()
    sh(r"sed -Ei 's/(PGUSER:).*/\1 ${APP_USER:?}/; s/(PGPASSWORD:).*/\1 ${APP_PASSWORD:?}/' compose.yaml")
    with visitors():
        page.run("CREATE ROLE")
        page.run("PASSWORD NULL")
    sh("wharf job run dump")
    same(visit(), "v5 tea")
    old_login = '. ./.env; wharf exec web -- psql "postgres://postgres:$DB_PASSWORD@db" -l'
    has(sh(old_login, code=2), "password authentication failed")


def recover() -> None:
    page = Page("guides/recover-from-a-loss").edit_project()
    put_database_on("host-3")
    sql("INSERT INTO orders VALUES ('milk')")
    page.run("backup now")
    mistake = time.monotonic()
    same(sql("DELETE FROM orders"), "DELETE 2")
    page.run("backup restore", fill=("2h", f"{int(time.monotonic() - mistake) + 1}s"))
    same(visit(), "v5 tea milk")

    with notified("host-3"):
        run(HOST, "off", 3)
    point_shop(2, 4)
    page.run("recover-host")
    same(visit(), "v5 tea milk")
    boot(5)
    page.run("host-5")
    same(sh("wharf cluster members").split().count("voter"), 3)
    wait_until_healthy()

    for host in (2, 4, 5):
        run(HOST, "off", host)
    boot(6, 7, 8)
    sh("cp ~/wharf-recovery.key /srv/spare")
    spare = {"user": "spare", "cwd": Path("/srv/spare")}
    page.run("recover-cluster", **spare)
    point_shop(6, 7, 8)
    has(page.run("curl", **spare), "v5 tea milk")
    with notified("test"):
        sh("wharf notify test ops; wharf backup now", **spare)


def check_coverage() -> None:
    files = [file for folder in ("start", "guides") for file in (REPOSITORY / "deploy" / folder).glob("*.md")]
    for page in (Page(f"{file.parent.name}/{file.stem}") for file in files):
        for index, script in enumerate(page.scripts):
            skipped = any(name == page.name and part in script for name, part, _ in SKIPPED)
            expect(skipped or (page.name, index) in followed, f"{page.name}: neither run nor in SKIPPED:\n{script}")
    print(f"ran {len(followed)} blocks", *(f"skipped {name} {part}: {why}" for name, part, why in SKIPPED), sep="\n")


def main() -> None:
    program = enter_private_host(argparse.ArgumentParser(description=__doc__)).wharf
    deploys = [tutorial, migrate, dump, deploy_from_ci, manifests_to_ci, give_access, release]
    operations = [site_is_down, upgrade, upgrade_postgres, maintain, change_password, recover]
    try:
        set_up(program)
        for step in [*deploys, *operations, check_coverage]:
            step()
    except Failure as failure:
        subprocess.run("tail -n 8 /run/hosts/?/root/var/log/wharf-*", shell=True, check=False)
        sys.exit(f"FAILED: {failure}")
