"""Start a web server with an embedded worker."""

from __future__ import annotations

import os
import re
import signal
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection

from tests.fixtures.workers import PATIENCE, wait_until

WEB = "tests.acceptance.web"
GUNICORN = "gunicorn --bind 127.0.0.1:0 --graceful-timeout 120 --timeout 120"
UVICORN = f"uvicorn --host 127.0.0.1 --port 0 {WEB}:asgi"
RUNSERVER = "django runserver 127.0.0.1:0"


def port_of(server):
    url = wait_until(lambda: re.search(r"http://127.0.0.1:([1-9]\d*)\D", server.output()), "a URL")
    return int(url[1])


def answers(port):
    """Send a request. A server may name its port before it listens."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as client:
        try:
            client.request("GET", "/", headers={"Host": "localhost"})
        except ConnectionRefusedError:
            return False
        client.getresponse().read()
    return True


@contextmanager
def serving(processes, command, *jobs, timeout=120.0):
    """Start a web server; yield it and the id of the process in which ``jobs`` have started."""
    # gunicorn puts its control socket there.
    processes.environment |= dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(processes.folder))
    # uvicorn's worker class for gunicorn is moving to another package.
    processes.environment["PYTHONWARNINGS"] = ",".join(
        filter(None, [os.environ.get("PYTHONWARNINGS"), "ignore:The `uvicorn.workers` module"])
    )
    module, *arguments = command.split()
    server = processes.start(*arguments, module=module, durations={"SHUTDOWN_TIMEOUT": timeout})
    wait_until(lambda: answers(port_of(server)), "the server answers")
    pid, *_ = [processes.wait_for_start(job.id) for job in jobs]
    try:
        yield server, pid
    except BaseException:
        # The fixture kills only the server's first process.
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        raise
    finally:
        server.send(signal.SIGTERM)
        server.wait()
