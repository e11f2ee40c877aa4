"""Writes the orders of the queue into the database. Finishes the one that it has when it is told to stop."""

import signal

import parts

stopping = False


def stop(_signal, _frame):
    global stopping
    stopping = True


signal.signal(signal.SIGTERM, stop)
queue, database = parts.queue(), parts.database()
print("working")
while not stopping:
    # An order stays in the queue until it is in the database.
    order = queue.lindex("current", 0) or queue.blmove("orders", "current", timeout=1)
    if order:
        with database, database.cursor() as cursor:
            cursor.execute("INSERT INTO orders VALUES (%s)", (order.decode(),))
        queue.lpop("current")
print("finished")
