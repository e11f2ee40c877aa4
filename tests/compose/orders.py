"""The application of `failover`. `POST /KEY` commits a row, and then answers with 204.

Like most applications, it keeps its connections, and sets no timeouts.
"""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

idle = []


class Orders(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            connection = idle.pop()
        except IndexError:
            connection = None
        try:
            connection = connection or psycopg2.connect(os.environ["DATABASE_URL"])
            with connection, connection.cursor() as cursor:
                cursor.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [self.path[1:]])
        except psycopg2.Error as error:
            self.send_error(500, " ".join(str(error).split()))
        else:
            idle.append(connection)
            self.send_response_only(204)
            self.end_headers()


ThreadingHTTPServer(("", 8000), Orders).serve_forever()
