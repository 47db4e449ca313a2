"""The rows that a web process, a command or a test runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import cache, partial
from http import HTTPStatus
from io import StringIO
from itertools import count
from typing import Any, Final

from django.contrib.auth.models import User
from django.core import mail
from django.core.management import CommandError, call_command
from django.db import transaction
from django.test import Client

from django_pgjobs import enqueue_batch, enqueue_many, get_job

from . import jobs

Call = Callable[[], object]

numbers: Final = count(1)


@dataclass(frozen=True, slots=True)
class Row:
    """A call to measure.

    Attributes:
        stage: takes the size, prepares a call, and returns it.
        sizes: on the small and on the large site, such as the members of a batch.
        times: the calls of a turn at the small size.
    """

    stage: Callable[[int], Call]
    sizes: tuple[int, int] = (1, 1)
    times: int = 1


def _enqueue(job: Any, options: Callable[[], dict[str, Any]] | None = None) -> Row:
    """Enqueue a job with a new argument."""
    return Row(
        lambda _: partial((job.using(**options()) if options else job).enqueue, next(numbers)),
        times=20,
    )


def _enqueue_again(job: Any, **options: Any) -> Row:
    """Enqueue a job whose key is taken."""

    def stage(_size: int) -> Call:
        number = next(numbers)
        job.enqueue(number)
        return partial(job.using(**options).enqueue, number)

    return Row(stage, times=20)


def _enqueue_list(job: Any, make: Callable[[int], object]) -> Row:
    return Row(lambda size: partial(job.enqueue, make(size)), (1, 500), times=20)


def _prepare(size: int, job: Any = jobs.plain) -> list[Any]:
    return [job.prepare(number) for number in range(size)]


def _create_batch(size: int) -> None:
    enqueue_batch(_prepare(size), on_success=jobs.plain.prepare(0))


def send_mail(lines: int) -> None:
    """Send an email with a body of this many lines."""
    body = "".join(f"Line {number} of your order has been shipped.\n" for number in range(lines))
    mail.send_mail("Your order", body, "shop@example.com", ["ann@example.com"])


def _enqueue_tasks(size: int) -> None:
    from django_pgjobs import backend  # noqa: PLC0415

    # An older revision has no bulk enqueue.
    calls = [(number,) for number in range(size)]
    if hasattr(backend, "enqueue_tasks"):
        backend.enqueue_tasks(jobs.task, calls)
    else:
        for call in calls:
            jobs.task.enqueue(*call)


def _send_mass_mail(size: int) -> None:
    message = "Our news", "It's spring.", "shop@example.com", ["ann@example.com"]
    mail.send_mass_mail([message] * size)


def _run_test(size: int) -> None:
    # Importing it slows down every enqueue, so only the process of this row does.
    from django_pgjobs.testing import run_jobs  # noqa: PLC0415

    with transaction.atomic():
        enqueue_many(_prepare(size))
        assert len(run_jobs()) == size
        transaction.set_rollback(True)


def _run_command(line: str) -> None:
    call_command(*line.split(), stdout=StringIO(), stderr=StringIO())


def _run_check(name: str) -> None:
    # It reports that no worker is running.
    with suppress(CommandError, SystemExit):
        _run_command(name)


@cache
def _operator() -> Client:
    client = Client()
    client.force_login(User.objects.create_superuser("operator"))
    return client


def _open_page(path: str) -> None:
    assert _operator().get(f"/admin/django_pgjobs/{path}").status_code == HTTPStatus.OK


def _post(form: str) -> None:
    path, _, fields = form.partition("?")
    encoding = "application/x-www-form-urlencoded"
    response = _operator().post(f"/admin/django_pgjobs/{path}", fields, content_type=encoding)
    assert response.status_code == HTTPStatus.FOUND


def _read(run: Callable[[str], None], text: str) -> Row:
    """Run a command or open a page that changes nothing."""
    return Row(lambda _: partial(run, text))


def _change(run: Callable[[str], None], text: str, *, is_cancelled: bool = False) -> Row:
    """Act on new jobs. ``text`` has a placeholder for their queue, which is also their tag."""

    def stage(size: int) -> Call:
        name = f"selected{next(numbers)}"
        enqueue_many(_prepare(size, jobs.plain.using(queue=name, tags=[name])))
        if is_cancelled:
            _run_command(f"pgjobs_cancel --no-input --queue {name}")
        return partial(run, text.format(name))

    return Row(stage, (10, 300))


_ERASE: Final = "pgjobs_erase --no-input"

#: Rows that only read come first, so that the tables still have the site's size.
CALLS: Final[Mapping[str, Row]] = {
    "enqueue": _enqueue(jobs.plain),
    "pgjobs_list": _read(_run_command, "pgjobs_list"),
    "pgjobs_show": _read(_run_command, "pgjobs_show 1"),
    "pgjobs_why": _read(_run_command, "pgjobs_why 1"),
    "pgjobs_stats": _read(_run_command, "pgjobs_stats"),
    "pgjobs_health": _read(_run_check, "pgjobs_health"),
    "pgjobs_doctor": _read(_run_check, "pgjobs_doctor"),
    "pgjobs_erase --argument": _read(_run_command, f"{_ERASE} --argument customer_id=42"),
    "pgjobs_erase --text, address": _read(_run_command, f"{_ERASE} --text jane@example.com"),
    "pgjobs_erase --text, number": _read(_run_command, f"{_ERASE} --text 202-555-0143"),
    "admin overview": _read(_open_page, ""),
    "admin jobs": _read(_open_page, "activejob/?status=pending"),
    "admin history": _read(_open_page, "activejob/?status=completed"),
    "admin search": _read(_open_page, "activejob/?q=order_id=7"),
    "admin job": _read(_open_page, "activejob/1/change/"),
    "admin names": _read(_open_page, "activejob/names/"),
    "admin errors": _read(_open_page, "jobattempt/errors/"),
    "admin tenants": _read(_open_page, "tenantconfig/"),
    "get_job()": Row(lambda _: partial(get_job, 1), times=20),
    "tags": _enqueue(jobs.plain, lambda: {"tags": ["customer:7"]}),
    "delay": _enqueue(jobs.plain, lambda: {"delay": timedelta(hours=1)}),
    "unique_by": _enqueue(jobs.unique),
    "unique_by, taken": _enqueue_again(jobs.unique),
    "unique_for": _enqueue(jobs.throttled),
    "group_by": _enqueue(jobs.grouped),
    "limit by key": _enqueue(jobs.limited_by_key),
    "debounce": _enqueue(jobs.postponed),
    "debounce, again": _enqueue_again(jobs.postponed),
    "replace": _enqueue_again(jobs.unique, replace=True),
    "after": _enqueue(jobs.plain, lambda: {"after": jobs.plain.enqueue(0)}),
    "batch": Row(lambda size: partial(_create_batch, size), (10, 500), times=10),
    "enqueue_many()": Row(lambda size: lambda: enqueue_many(_prepare(size)), (10, 500), times=10),
    "JSON arguments": _enqueue_list(jobs.untyped, jobs.make_dicts),
    "typed arguments": _enqueue_list(jobs.typed, jobs.make_lines),
    "encrypted arguments": _enqueue_list(jobs.encrypted, jobs.make_dicts),
    "django.tasks": _enqueue_list(jobs.task, jobs.make_dicts),
    "django.tasks in bulk": Row(lambda size: partial(_enqueue_tasks, size), (500, 10_000)),
    "jobs in bulk, to compare with django.tasks": Row(
        lambda size: lambda: enqueue_many(_prepare(size)), (500, 10_000)
    ),
    "django.tasks result": Row(
        lambda _: partial(jobs.task.get_result, jobs.task.enqueue(0).id), times=10
    ),
    "send_mail()": Row(lambda size: partial(send_mail, size), (10, 5_000), times=10),
    "send_mass_mail()": Row(lambda size: partial(_send_mass_mail, size), (10, 100)),
    "pgjobs_enqueue": Row(
        lambda _: partial(_run_command, f"pgjobs_enqueue {jobs.plain.name} number=1")
    ),
    "pgjobs_cancel": _change(_run_command, "pgjobs_cancel --no-input --queue {}"),
    "pgjobs_redrive": _change(
        _run_command, "pgjobs_redrive --status cancelled --queue {}", is_cancelled=True
    ),
    "pgjobs_reschedule": _change(_run_command, "pgjobs_reschedule --no-input --at 2h --queue {}"),
    "pgjobs_move": _change(_run_command, "pgjobs_move --no-input --to-queue moved --queue {}"),
    "pgjobs_purge": _change(_run_command, "pgjobs_purge --no-input --queue {}"),
    "pgjobs_erase --tag": _change(_run_command, _ERASE + " --tag {}"),
    "admin cancel": _change(_post, "activejob/cancel/?queue={}"),
    "admin retry": _change(
        _post, "completedjob/redrive/?status=cancelled&queue={}", is_cancelled=True
    ),
}

#: Needs a site without pending jobs, because it would run them.
TESTS: Final[Mapping[str, Row]] = {
    "run_jobs()": Row(lambda size: partial(_run_test, size), (1, 20), times=3),
}
