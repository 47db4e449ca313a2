"""An embedded worker's shutdown timeout runs while gunicorn finishes its requests."""

from __future__ import annotations

import re
import signal
import socket

import pytest

from tests.acceptance.jobs import gated
from tests.acceptance.web_servers import GUNICORN, WEB, serving
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.exhaustive


def test_a_slow_request_does_not_delay_the_drain(processes, tmp_path):
    job = gated.enqueue(gate=str(tmp_path / "gate"))
    config, held = tmp_path / "config.py", tmp_path / "held"
    config.write_text(
        "import os, time\n"
        "def pre_request(worker, request):\n"
        "    print('serving', request.path)\n"
        f"    while os.path.exists({str(held)!r}): time.sleep(0.05)\n"
    )

    with serving(processes, f"{GUNICORN} -c {config} {WEB}:wsgi", job, timeout=0.1) as (server, _):
        port = int(re.search(r"127.0.0.1:([1-9]\d*)", server.output())[1])
        held.touch()
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(b"GET /slow HTTP/1.0\r\nHost: localhost\r\n\r\n")
            wait_until(lambda: "serving /slow" in server.output(), "the request begins")
            server.send(signal.SIGTERM)

            processes.wait_for_status(job.id, "pending")

            held.unlink()
            assert client.recv(5) == b"HTTP/"
        assert server.wait() == 0
