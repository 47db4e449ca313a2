"""Jobs of the ordinary site: one for each common option."""

from __future__ import annotations

from datetime import timedelta
from hashlib import pbkdf2_hmac
from typing import Final

from django.contrib.auth.models import Group

from django_pgjobs import Backoff, JobContext, Limit, job
from django_pgjobs.commands import schedule_command

_MOMENT: Final = timedelta(milliseconds=1)

# Gives workers a pool for commands, and is almost never due.
schedule_command("clearsessions", cron="0 3 1 7 *")


@job
def plain(number: int) -> None:
    """Do nothing."""


@job
def query(number: int) -> None:
    """Run one query."""
    Group.objects.filter(pk=number).first()


@job
def digest(number: int) -> None:
    """Use the CPU without holding the GIL, as image and compression libraries do."""
    pbkdf2_hmac("sha256", b"text", b"salt", iterations=20_000)


@job
async def in_loop(number: int) -> None:
    """Do nothing, in the event loop."""


@job
def result(number: int) -> dict[str, int]:
    """Return a result."""
    return {"number": number}


@job(max_attempts=1)
def once(number: int) -> None:
    """Run at most once."""


@job(atomic=True)
def atomic(number: int) -> None:
    """Complete in the handler's transaction."""


@job(unique_by="number")
def unique(number: int) -> None:
    """Hold a unique key until the job finishes."""


@job(unique_by="number", unique_for=timedelta(hours=1))
def throttled(number: int) -> None:
    """Hold a unique key for an hour."""


@job(unique_by="number", debounce=_MOMENT)
def debounced(number: int) -> None:
    """Wait for a later enqueue, which never comes."""


@job(group_by="number")
def grouped(number: int) -> None:
    """Run in a group of its own."""


@job(concurrency=5)
def limited(number: int) -> None:
    """Run within a concurrency limit that a burst fills."""


@job(limits=[Limit("api", per_second=100_000)])
def rate_limited(number: int) -> None:
    """Run within a rate limit that is never reached."""


@job(limits=[Limit("each", concurrency=1, by="number")])
def limited_by_key(number: int) -> None:
    """Run within a limit of its own."""


@job(breaker="bank")
def guarded(number: int) -> None:
    """Run behind a closed circuit breaker."""


@job
def report_failure(context: JobContext, number: int | None = None) -> None:
    """Serve as a failure hook."""


@job(on_failure=report_failure)
def hooked(number: int) -> None:
    """Succeed, so that the hook isn't needed."""


@job
def progress(context: JobContext, number: int) -> None:
    """Report progress once."""
    context.progress(1, 2)


@job
def step(context: JobContext, number: int) -> None:
    """Run one durable step."""
    context.step("only", lambda: number)


@job
def spawn(number: int) -> None:
    """Enqueue another job."""
    plain.enqueue(number)


@job
def grow(context: JobContext, number: int) -> None:
    """Add a job to its own batch."""
    plain.using(batch=context.batch).enqueue(number)


@job(backoff=Backoff(base=_MOMENT, cap=_MOMENT))
def flaky(context: JobContext, number: int) -> None:
    """Fail the first attempt."""
    if context.attempt == 1:
        raise ConnectionError("The other side does not answer.")
