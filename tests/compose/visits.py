"""The WSGI application of `shop.py`. Each request connects to the database by name, and writes a page of data."""

import os
import random
import time
from contextlib import closing

import psycopg2


def application(_environ, start_response):
    while os.path.exists("/tmp/hang"):
        time.sleep(1)
    if os.path.exists("/tmp/crash"):
        os._exit(1)
    if os.path.exists("/tmp/raise") or random.random() < float(os.environ["ERROR_SHARE"]):
        raise RuntimeError("a deliberate error")
    with closing(psycopg2.connect(host="db", user="shop", dbname="postgres", connect_timeout=10)) as database:
        database.cursor().execute("INSERT INTO visits VALUES (%s)", [os.urandom(8192)])
        database.commit()
    start_response("200 OK", [("Content-Length", "0")])
    return []
