"""Jobs for tests: one for each thing that a handler can do. Imported by autodiscovery."""

from __future__ import annotations

import os
import subprocess
from datetime import timedelta
from pathlib import Path
from typing import Any

from django.db import connection

from django_pgjobs import Cancel, JobContext, Retry, Snooze, job


class Broken(Exception):
    """What the failing handlers raise."""


@job(name="tests.noop")
def noop() -> None:
    """Do nothing."""


@job(name="tests.echo")
def echo(value: Any = None) -> Any:
    """Return what it was given."""
    return value


@job(name="tests.echo_async")
async def echo_async(value: Any = None) -> Any:
    """Return what it was given, from a coroutine."""
    return value


@job(name="tests.add")
def add(left: int, right: int = 1) -> int:
    """Return a sum."""
    return left + right


@job(name="tests.collect")
def collect(**options: Any) -> dict[str, Any]:
    """Return its arguments, whatever they are called."""
    return options


@job(name="tests.describe")
def describe(context: JobContext, note: str = "") -> dict[str, Any]:
    """Return what it knows about its attempt."""
    return {"id": context.id, "attempt": context.attempt, "note": note}


@job(name="tests.describe_async")
async def describe_async(context: JobContext) -> int:
    """Return its attempt, from a coroutine."""
    return context.attempt


@job(name="tests.fail", max_attempts=2)
def fail(message: str = "no") -> None:
    """Raise."""
    raise Broken(message)


@job(name="tests.fail_once", max_attempts=2)
def fail_once(context: JobContext) -> str:
    """Raise at the first attempt and succeed at the second."""
    if context.attempt == 1:
        raise Broken("The first attempt fails.")
    return "done"


@job(name="tests.retry", max_attempts=3)
def retry(seconds: int = 60) -> None:
    """Ask for another attempt."""
    raise Retry("Not yet.", delay=timedelta(seconds=seconds))


@job(name="tests.snooze")
def snooze(seconds: int = 60) -> None:
    """Ask to run later."""
    raise Snooze(timedelta(seconds=seconds))


@job(name="tests.cancel")
def cancel(reason: str = "Not needed.") -> None:
    """Cancel itself."""
    raise Cancel(reason)


@job(name="tests.send", queue="mail", priority=5, max_attempts=7, payload_version=2)
def send(address: str, *, subject: str = "") -> str:
    """Use every option of ``@job``."""
    return f"{address}: {subject}"


@job(name="tests.refuse", max_attempts=1)
def refuse(value: Any = None) -> None:
    """Raise an error that does not mention its argument."""
    raise Broken("Refused.")


@job(name="tests.pay", max_attempts=2, encrypt="iban", on_failure=collect)
def pay(employee: int, iban: str = "") -> str:
    """Take an argument that is encrypted."""
    if employee < 0:
        raise Broken("There is no such employee.")
    return f"{len(iban)} characters"


@job(name="tests.look_around", max_attempts=2, encrypt="secret")
def look_around(value: str, secret: str) -> None:
    """Record all statements and processes that others can list. Fail until a file exists."""
    folder = Path(os.environ["PGJOBS_TEST_FOLDER"])
    with connection.cursor() as cursor:
        cursor.execute("SELECT query FROM pg_stat_activity")
        statements = [str(query) for (query,) in cursor.fetchall()]
    titles = subprocess.run(["ps", "-ewwo", "args"], capture_output=True, text=True, check=True)
    with (folder / "seen").open("a") as file:
        file.write("\n".join([*statements, titles.stdout]))
    if not (folder / "fixed").exists():
        raise Broken("It is not fixed.")
