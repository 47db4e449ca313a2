"""Black-holed network: processes that start while the server neither answers nor refuses."""

from __future__ import annotations

import signal
from dataclasses import replace
from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_health
from tests.acceptance.jobs import quick
from tests.chaos.proxy import Proxy
from tests.fixtures.workers import wait_until
from tests.tiers import sample

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def proxy(connection):
    """Return a proxy through which nothing passes."""
    with Proxy(connection.info.port) as proxy:
        proxy.darken()
        yield proxy


@pytest.mark.parametrize(
    "command",
    sample([["pgjobs_worker"], ["pgjobs_worker", "--processes", "1"], ["pgjobs_maintain"]]),
    ids=" ".join,
)
def test_they_can_be_stopped(through, proxy, command):
    process = through.start(*command)
    wait_until(lambda: proxy.connections, "it has connected")

    process.send(signal.SIGTERM)

    assert process.wait() == 0


@pytest.mark.slow
def test_they_start_when_the_network_is_back(through, proxy):
    process = through.start("pgjobs_worker")
    wait_until(lambda: proxy.connections, "it has connected")

    proxy.lighten()

    wait_until(lambda: "worker started" in process.output(), "the worker starts")


def test_the_health_check_reports_cut_off_processes_and_their_return(through, proxy, connection):
    """Within one lease, here 3 s, which is how long a worker may be unresponsive."""

    quick_settings = replace(
        get_settings(),
        lease_duration=timedelta(seconds=3),
        heartbeat_interval=timedelta(seconds=1),
    )

    def problems():
        return " ".join(map(str, read_health(connection, quick_settings).problems))

    proxy.lighten()
    # A claim that has already passed the proxy could take a job from the worker's own queue.
    maintenance, worker = through.maintenance(), through.worker("--queues", "mail")
    wait_until(lambda: not problems(), "all is well")

    proxy.darken()
    job = quick.enqueue()
    wait_until(lambda: "no workers are running" in problems(), "the problem is reported")
    wait_until(lambda: "maintenance process" in problems(), "the problem is reported")

    proxy.lighten()
    # A process that was cut off this long exits, and its manager restarts it.
    for process in (maintenance, worker):
        process.kill()
    through.maintenance()
    through.worker()
    wait_until(lambda: not problems(), "all is well again")
    through.wait_for_status(job.id, "completed")


def test_a_worker_can_be_stopped_when_the_network_drops_all_packets(through, proxy):
    proxy.lighten()
    # No statement times out before the test does.
    worker = through.worker(durations={"STATEMENT_TIMEOUT": 3600, "SHUTDOWN_TIMEOUT": 1})

    proxy.darken()
    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
