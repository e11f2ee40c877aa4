"""The WSGI application of `shop.py`. Each request connects to the database by name, and writes a page of data."""

import os
import random
import time
from contextlib import closing

import psycopg2


def connect():
    return closing(psycopg2.connect(host="db", user="shop", dbname="postgres", connect_timeout=10))


# Like many frameworks, it then exits until the database answers.
if os.environ["NEEDS_DB"]:
    with connect():
        pass


def application(environ, start_response):
    if environ["PATH_INFO"] != "/health":
        visit()
    start_response("200 OK", [("Content-Length", "0")])
    return []


def visit():
    time.sleep(float(os.environ["DELAY_S"]))
    while os.path.exists("/tmp/hang"):
        time.sleep(1)
    if os.path.exists("/tmp/crash"):
        os._exit(1)
    error_share = 0.35 if os.path.exists("/tmp/flaky") else float(os.environ["ERROR_SHARE"])
    if os.path.exists("/tmp/raise") or random.random() < error_share:
        raise RuntimeError("a deliberate error")
    with connect() as database:
        database.cursor().execute("INSERT INTO visits VALUES (%s)", [os.urandom(8192)])
        database.commit()
