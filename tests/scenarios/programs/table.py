"""The programs. A new one is a row here, with its packages in `programs-root` and any files of its own in `programs/`.

Both are in tests/fixtures/applications, which containers and clients see as /fixtures. Each image has the first process,
user, stop signal and volumes of the official one.
"""

from dataclasses import replace

from scenarios.programs.program import Entrance, Event, Program

FILES = "/fixtures/programs"
PASSWORD = "only-for-this-test"
MYSQL = f"MYSQL_PWD={PASSWORD} mysql --host $HOST --user shop --skip-column-names shop --execute"
PSQL = f"PGPASSWORD={PASSWORD} psql --host $HOST --username postgres --no-align --tuples-only --command"
VISIT = f"{FILES}/visit"
# Proxies do not repeat a POST, so they cannot hide one that was cut off.
POST = f"{VISIT} /?$ITEM --data ''"
GITEA = f"{VISIT} /api/v1/user/emails --user ada:{PASSWORD}"
FASTCGI = f"SCRIPT_FILENAME={FILES}/php-fpm/index.php REQUEST_METHOD=GET cgi-fcgi -bind -connect $HOST:$PORT"

NGINX_START = [r"start worker process \d"] * 2
NGINX_STOP = [r"signal 3 \(SIGQUIT\) received", *[r"worker process \d+ exited with code 0"] * 2]
NGINX_HARM = r"exited on signal|unknown process|signal 15 |\[(alert|emerg)\]"

GUNICORN = Program(
    name="gunicorn",
    image={
        "Cmd": ["gunicorn", "--bind=:8000", "--workers=2", "--access-logfile=-", "site_app"],
        "WorkingDir": f"{FILES}/gunicorn",
    },
    entrance=Entrance.ROUTE,
    port=8000,
    lines={
        Event.START: ["Listening at", *["Booting worker"] * 2],
        Event.STOP: ["Handling signal: term", *["Worker exiting"] * 2, "Shutting down: Master"],
        Event.RELOAD: ["Handling signal: hup", *["Booting worker", "Worker exiting"] * 2],
    },
    # In a reload, gunicorn itself repeats SIGTERM to its old workers.
    harm=r"terminated due to signal (?!15)\d|WORKER TIMEOUT",
    write=POST,
    reload_signal="HUP",
)

# npm starts the site with `sh -c`, and forwards the stop signal only to that shell. As under Docker, the site gets none.
NODE = Program(
    name="node",
    image={"Cmd": ["npm", "start"], "Env": ["NPM_CONFIG_UPDATE_NOTIFIER=false"], "WorkingDir": f"{FILES}/node"},
    entrance=Entrance.ROUTE,
    port=3000,
    lines={Event.START: ["site is listening"], Event.STOP: ["npm error signal SIGTERM"]},
    harm="Error: |site got SIGTERM",
    write=POST,
)

PROGRAMS = [
    Program(
        name="mysql",
        image={"Entrypoint": [f"{FILES}/mysql/entrypoint"], "Cmd": ["mysqld"], "Volumes": {"/var/lib/mysql": {}}},
        entrance=Entrance.PORT,
        port=3306,
        lines={
            Event.INITIALIZATION: ["Received SHUTDOWN from user root", "Shutdown complete"],
            Event.START: ["ready for connections.* port: 3306 "],
            Event.STOP: ["Received SHUTDOWN from user <via user signal>", "Shutdown complete"],
            Event.RECOVERY: ["Starting XA crash recovery"],
        },
        harm=r"\[ERROR\]",
        write=f"""{MYSQL} "INSERT INTO items VALUES ('$ITEM')" """,
        read=f"{MYSQL} 'SELECT name FROM items'",
        service={"environment": {"MYSQL_PASSWORD": PASSWORD}},
    ),
    Program(
        name="mongodb",
        image={
            "Entrypoint": [f"{FILES}/mongodb/entrypoint"],
            # Moves and backups would copy 300 MB of empty journal files.
            "Cmd": ["mongod", "--quiet", "--wiredTigerEngineConfigString=log=(file_max=2MB)"],
            "Volumes": {"/data/db": {}, "/data/configdb": {}},
        },
        entrance=Entrance.PORT,
        port=27017,
        lines={
            Event.START: ['"Waiting for connections"'],
            Event.STOP: ['"Received signal"', '"Shutting down".*"exitCode":0'],
            Event.RECOVERY: ["Detected unclean shutdown"],
        },
        harm='"s":"F"',
        write=f"{FILES}/mongodb/client write $ITEM",
        read=f"{FILES}/mongodb/client read",
        pause_s=2,
        # MongoDB acknowledges a write before it is in a file.
        backup_command=f"{FILES}/mongodb/client sync",
    ),
    Program(
        name="postgres",
        image={
            "Entrypoint": ["docker-entrypoint.sh"],
            "Cmd": ["postgres"],
            "Env": ["PGDATA=/var/lib/postgresql/data"],
            "Volumes": {"/var/lib/postgresql/data": {}},
            "StopSignal": "SIGINT",
        },
        entrance=Entrance.PORT,
        port=5432,
        lines={
            Event.INITIALIZATION: ["ready to accept connections", "received fast shutdown request", "system is shut down"],
            Event.START: ["ready to accept connections"],
            Event.STOP: ["received fast shutdown request", "system is shut down"],
            Event.RELOAD: ["received SIGHUP"],
            Event.RECOVERY: ["automatic recovery in progress"],
        },
        harm="terminated by signal|exited with exit code (?!1$)|terminating any other|(smart|immediate) shutdown|PANIC",
        write=f"""{PSQL} "CREATE TABLE IF NOT EXISTS items (name text); INSERT INTO items VALUES ('$ITEM')" """,
        read=f"{PSQL} 'SELECT name FROM items'",
        reload_signal="HUP",
        listens_early=True,
        service={"environment": {"POSTGRES_PASSWORD": PASSWORD}},
        backup_command="psql -U postgres -c CHECKPOINT | cat",
    ),
    Program(
        name="redis",
        image={"Entrypoint": ["/fixtures/redis/entrypoint"], "Volumes": {"/data": {}}},
        entrance=Entrance.PORT,
        port=6379,
        lines={
            Event.START: ["Ready to accept connections"],
            Event.STOP: ["Received SIGTERM", "ready to exit, bye bye"],
        },
        harm="You insist|unmatched pid|terminated by signal|short read",
        write="redis-cli -e -h $HOST rpush items $ITEM",
        read="redis-cli -e -h $HOST lrange items 0 -1",
        listens_early=True,
    ),
    Program(
        name="rabbitmq",
        image={
            "Cmd": ["sh", "/fixtures/backends/rabbitmq.sh"],
            "Env": [
                "HOME=/var/lib/rabbitmq",
                "RABBITMQ_LOGS=-",
                f"RABBITMQ_CONFIG_FILE={FILES}/rabbitmq/rabbitmq.conf",
                # On busy processors, the spinning of idle schedulers makes a start take a minute.
                "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 1 +sbwt none +sbwtdcpu none +sbwtdio none",
            ],
            "Volumes": {"/var/lib/rabbitmq": {}},
        },
        entrance=Entrance.PORT,
        port=5672,
        lines={
            Event.INITIALIZATION: ["msg_store_persistent.*rebuilding indices from scratch"],
            Event.START: ["Server startup complete"],
            Event.STOP: ["SIGTERM received", "msg_store_persistent' is stopped"],
            Event.RECOVERY: ["msg_store_persistent.*rebuilding indices from scratch"],
        },
        harm="BOOT FAILED|Crash dump|erl_child_setup closed",
        write=f"{FILES}/rabbitmq/client write $ITEM",
        read=f"{FILES}/rabbitmq/client read",
        pause_s=2,
        # Erlang opens its own ports first, and a published port waits only for the first one.
        listens_early=True,
        # The folder of the data is named after the host.
        service={"hostname": "rabbitmq"},
    ),
    Program(
        name="gitea",
        image={
            "Entrypoint": [f"{FILES}/gitea/entrypoint"],
            "Cmd": ["s6-svscan", "/etc/s6"],
            "Env": ["GITEA_WORK_DIR=/data/gitea"],
            "Volumes": {"/data": {}},
        },
        entrance=Entrance.ROUTE,
        port=3000,
        lines={
            Event.START: ["Server listening on 0.0.0.0 port 22", "Starting new Web server"],
            Event.STOP: ["Received signal 15; terminating", "Received SIGTERM", "Gitea Web Finished"],
        },
        harm=r"\[F\]|panic",
        write=f"""{GITEA} --json '{{"emails": ["'$ITEM'@git.test"]}}'""",
        read=f"ssh-keyscan -t ed25519 -p 2222 $HOST | grep ssh-ed25519 && {GITEA}",
        service={"ports": ["2222:22"]},
    ),
    Program(
        name="prometheus",
        image={
            "Entrypoint": ["prometheus"],
            "Cmd": [
                f"--config.file={FILES}/prometheus/prometheus.yml",
                "--storage.tsdb.path=/prometheus",
                # Only Debian's build has no lock file by default.
                "--storage.tsdb.use-lockfile",
            ],
            "User": "nobody",
            "Volumes": {"/prometheus": {}},
        },
        entrance=Entrance.ROUTE,
        port=9090,
        lines={
            Event.START: ["Completed loading of configuration file", "Server is ready to receive web requests"],
            Event.STOP: ["Received SIGTERM", "See you next time"],
            Event.RELOAD: ["Completed loading of configuration file"],
            Event.RECOVERY: ["A lockfile from a previous execution already existed"],
        },
        harm="level=error|corruption",
        # Clients cannot write to Prometheus, so it only logs their queries.
        write=f"""{VISIT} /api/v1/query --get --data-urlencode 'query=up{{job="'$ITEM'"}}'""",
        reload_signal="HUP",
        listens_early=True,
    ),
    Program(
        name="nginx",
        image={"Cmd": ["nginx", "-c", f"{FILES}/nginx/nginx.conf", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
        entrance=Entrance.ROUTE,
        port=80,
        lines={
            Event.START: NGINX_START,
            Event.STOP: NGINX_STOP,
            Event.RELOAD: [r"signal 1 \(SIGHUP\) received", *NGINX_START, *NGINX_STOP[1:]],
        },
        harm=NGINX_HARM,
        write=POST,
        reload_signal="HUP",
    ),
    Program(
        name="php-fpm",
        image={"Cmd": ["php-fpm8.2", "--fpm-config", f"{FILES}/php-fpm/php-fpm.conf"], "StopSignal": "SIGQUIT"},
        entrance=Entrance.PORT,
        port=9000,
        lines={
            Event.START: ["ready to handle connections"],
            Event.STOP: [r"Finishing \.\.\.", "exiting, bye-bye"],
            Event.RELOAD: ["Reloading in progress", "ready to handle connections"],
        },
        harm=r"child \d+ (exited|started)|unknown child|Terminating|ERROR|ALERT",
        write=f"QUERY_STRING=$ITEM {FASTCGI} | grep served",
        reload_signal="USR2",
    ),
    GUNICORN,
    # The shell form of CMD.
    replace(
        GUNICORN,
        name="gunicorn-in-shell",
        image=GUNICORN.image | {"Cmd": ["sh", "-c", " ".join(GUNICORN.image["Cmd"])]},
        reload_signal=None,
        is_behind_shell=True,
    ),
    Program(
        name="celery",
        image={
            "Cmd": ["python3", "-m", "celery", "--app=jobs", "worker", "--concurrency=2", "--loglevel=info"],
            "User": "nobody",
            "WorkingDir": f"{FILES}/celery",
        },
        entrance=Entrance.QUEUE,
        port=None,
        lines={Event.START: [r"celery@\S+ ready\."], Event.STOP: ["Warm shutdown"]},
        harm="Cold shutdown|exited with|WorkerLostError",
        write=f"python3 {FILES}/celery/jobs.py $ITEM",
        pause_s=4,
    ),
    Program(
        name="tomcat",
        image={
            "Cmd": ["/usr/share/tomcat10/bin/catalina.sh", "run", "-config", f"{FILES}/tomcat/server.xml"],
            "Env": ["CATALINA_BASE=/var/lib/tomcat10", "CATALINA_TMPDIR=/tmp", "JAVA_OPTS=-XX:TieredStopAtLevel=1"],
        },
        entrance=Entrance.ROUTE,
        port=8080,
        lines={Event.START: ["Server startup in"], Event.STOP: ["Pausing ProtocolHandler", "Destroying ProtocolHandler"]},
        harm=r"SEVERE|\[crit\]",
        write=POST,
    ),
    Program(
        name="supervisord",
        image={"Cmd": ["supervisord", "-c", f"{FILES}/supervisord/supervisord.conf"]},
        entrance=Entrance.ROUTE,
        port=80,
        lines={
            Event.START: ["spawned: 'nginx'", "spawned: 'cron'", *NGINX_START],
            Event.STOP: ["received SIGTERM", r"stopped: nginx \(exit status 0\)", "stopped: cron", *NGINX_STOP],
            Event.RELOAD: ["received SIGUSR2"],
        },
        harm=f"exited: |reaped unknown pid|killing '|{NGINX_HARM}",
        write=POST,
        reload_signal="USR2",
    ),
    NODE,
    replace(
        NODE,
        name="node-with-init",
        lines={Event.START: ["site is listening"], Event.STOP: ["site got SIGTERM", "site has closed"]},
        harm="Error: ",
        is_behind_shell=True,
        service={"init": True},
    ),
]
