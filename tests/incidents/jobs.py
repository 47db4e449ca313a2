"""The jobs of the incidents. Release 2.0 is the broken one."""

from __future__ import annotations

import os
import signal
import threading
import time
from datetime import timedelta
from urllib.request import urlopen

from django_pgjobs import Breaker, JobContext, Limit, job
from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.database import server_checks

# The only threshold that is shortened without a setting. It is ten minutes.
if "INCIDENT_LONGEST_IDLE" in os.environ:
    server_checks.LONGEST_IDLE = timedelta(seconds=int(os.environ["INCIDENT_LONGEST_IDLE"]))

IS_BROKEN = get_settings().release == "2.0"

_MEMORY = threading.Lock()


@job
def send_mail(*, seconds: float = 0) -> None:
    time.sleep(seconds)


@job(max_attempts=3)
def invoice(*, is_affected: bool = True) -> None:
    if IS_BROKEN and is_affected:
        raise KeyError("vat_rate")


@job(max_attempts=1)
def welcome() -> None:
    if IS_BROKEN:
        raise ConnectionError


@job
def import_rows(context: JobContext, *, rows: int) -> None:
    for row in range(rows):
        context.progress(row, rows)
        time.sleep(0.1)


@job(max_attempts=25)
def sync() -> None:
    if IS_BROKEN:
        raise KeyError("vat_rate")


@job(breaker="partner", max_attempts=10)
def post_webhook(*, port: int) -> None:
    urlopen(f"http://127.0.0.1:{port}/", b'{"text": ""}', timeout=10).close()


@job(breaker=Breaker("keyed", by="host"))
def call(*, host: str) -> None:
    pass


@job
def render() -> None:
    threading.Event().wait()


@job
def export(context: JobContext) -> None:
    if context.claims == 1:
        threading.Event().wait()


@job
def resize() -> None:
    if IS_BROKEN:
        os.kill(os.getpid(), signal.SIGKILL)


@job(concurrency=1 if "INCIDENT_LIMITED" in os.environ else None)
def thumbnail() -> None:
    """One fits in the worker's memory. A second one at the same time invokes the OOM killer."""
    if not _MEMORY.acquire(blocking=False):
        os.kill(os.getpid(), signal.SIGKILL)
    time.sleep(1)
    _MEMORY.release()


@job(timeout=timedelta(hours=1))
def transcode(context: JobContext) -> None:
    if context.claims == 1:
        threading.Event().wait()


@job(limits=[Limit("printer", concurrency=1)])
def print_label(*, hangs: bool = False) -> None:
    if hangs:
        threading.Event().wait()


@job(limits=[Limit("geocoder", per_hour=5)])
def geocode() -> None:
    pass


# A site has a schedule, but one that is due would add a job, or an alert, to whichever play is on.
@job(cron="0 6 29 2 *")
def leap_day_report() -> None:
    pass


@job(
    name=os.environ.get("INCIDENT_NAME", "send_digest"),
    former_names=os.environ.get("INCIDENT_FORMER_NAMES", "").split(),
)
def digest() -> None:
    pass
