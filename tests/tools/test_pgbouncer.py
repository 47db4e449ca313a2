"""The private PgBouncer."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from tests.fixtures.database import url_of
from tests.fixtures.workers import ROOT, wait_until
from tools.machine import accepts_connections
from tools.pgbouncer import PgBouncer, PgBouncerError

BACKEND = "SELECT pg_backend_pid()"

HOLD = """
import sys, time
from tools.pgbouncer import PgBouncer

with PgBouncer(sys.argv[1]).running() as pooler:
    print(pooler.port, flush=True)
    time.sleep(60)
"""


def test_two_clients_share_a_server_connection_between_transactions(pooled_url):
    with psycopg.connect(pooled_url, autocommit=True) as one:
        first = one.execute(BACKEND).fetchone()
        with psycopg.connect(pooled_url, autocommit=True) as other:
            assert other.execute(BACKEND).fetchone() == first


def test_it_does_not_run_as_root(pooled_url, connection):
    client = "SELECT client_port FROM pg_stat_activity WHERE pid = %s"
    with psycopg.connect(pooled_url, autocommit=True) as pooled:
        (pid,) = pooled.execute(BACKEND).fetchone()
        (port,) = connection.execute(client, [pid]).fetchone()

        # Find the pooler's end of that connection. Other sockets may have the same local port.
        ends = [f"{port:04X}", f"{connection.info.port:04X}"]
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        (user,) = {int(row[7]) for row in rows if [row[1][-4:], row[2][-4:]] == ends}

    assert user != 0


def test_it_exits_when_its_parent_is_killed(pgbouncer, connection):
    url = url_of(connection)
    process = subprocess.Popen(
        [sys.executable, "-c", HOLD, url],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
    )
    port = int(process.stdout.readline())

    process.send_signal(signal.SIGKILL)
    process.communicate()

    wait_until(lambda: not accepts_connections(port), "the pooler goes")


def test_one_that_does_not_start_says_why(pgbouncer):
    pooler = PgBouncer("postgres://postgres@127.0.0.1:5432/x", settings={"pool_mode": "none"})

    with pytest.raises(PgBouncerError, match=r"did not start:\n.*pool_mode"), pooler.running():
        pass
