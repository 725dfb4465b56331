# Inserts rows, and appends "ID TIMELINE MICROSECONDS" to a journal for each acknowledged one.
# Arguments: the connection string, the journal, the seconds between two attempts.
import sys
import time
import uuid

import psycopg2

INSERT = "insert into rows values (%s) returning left(pg_walfile_name(pg_current_wal_lsn()), 8)"

target, path, pause = sys.argv[1:]
password = open("/run/secrets/db-password").read().strip()
journal = open(path, "a", buffering=1)
connection = None
while True:
    try:
        if connection is None:
            connection = psycopg2.connect(target, password=password, connect_timeout=2)
            connection.autocommit = True
        row = uuid.uuid4().hex
        cursor = connection.cursor()
        cursor.execute(INSERT, [row])
        journal.write(f"{row} {int(cursor.fetchone()[0], 16)} {time.time_ns() // 1000}\n")
    except psycopg2.Error as error:
        print(error, file=sys.stderr)
        if connection is not None:
            connection.close()
        connection = None
    time.sleep(float(pause))
