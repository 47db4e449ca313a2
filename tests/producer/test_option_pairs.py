"""Each option of each pair is applied, refused or named in a warning."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import combinations, count
from uuid import uuid4

import pytest
from django.db import connection, transaction
from django.utils import timezone

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.exceptions import EnqueueError, InvalidOption
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.options import EnqueueValues
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

ATTEMPTS = count(100)
AT, EXPIRY = datetime(2100, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)


def waits_for(row, parent):
    with connection.cursor() as cursor:
        cursor.execute("SELECT parent_id FROM job_dependencies WHERE job_id = %s", [row.pk])
        return (parent.id,) in cursor.fetchall()


#: For each option, its value or a function that returns it, and whether a row has it.
OPTIONS = {
    "queue": ("other", lambda row, value: row.queue_name == value),
    "priority": (5, lambda row, value: row.priority == value),
    "max_attempts": (9, lambda row, value: row.max_attempts == value),
    "delay": ("9d", lambda row, _: row.scheduled_at > timezone.now() + timedelta(days=8)),
    "at": (AT, lambda row, value: row.scheduled_at == value),
    "expires": (EXPIRY, lambda row, value: row.expires_at == value),
    "tenant": (7, lambda row, value: row.tenant_id == value),
    "group": ("line", lambda row, value: row.group_key == value),
    "tags": (["tag"], lambda row, value: (row.meta or {}).get("tags") == value),
    "meta": ({"a": 1}, lambda row, value: (row.meta or {}).get("data") == value),
    "unique_key": (
        "key",
        lambda row, value: row.idempotency_key == value or "key_gate" in (row.meta or {}),
    ),
    "batch": (lambda: enqueue_batch([noop.prepare()]), lambda row, one: row.batch_id == one.id),
    "after": (noop.enqueue, waits_for),
    "after_ended": (noop.enqueue, waits_for),
    "after_failed": (noop.enqueue, waits_for),
    "replace": (True, lambda row, _: " after " not in (row.idempotency_key or "")),
    # These decide whether there is a row at all.
    "if_started": ("skip", lambda *_: True),
    "if_missing": ("skip", lambda *_: True),
    "allow_rerun": (True, lambda *_: True),
}

WAYS = {
    "new": lambda _, new: enqueue_many([new]),
    "existing": lambda old, new: (enqueue_many([old]), enqueue_many([new])),
    "merged": lambda old, new: enqueue_many([old, new]),
    "member": lambda _, new: enqueue_batch([new]),
    "callback": lambda _, new: enqueue_batch([], always=new),
}


def test_the_table_has_every_option():
    # An idempotency key is the unique key of a job with unique_for.
    assert {*OPTIONS, "idempotency_key"} == EnqueueValues.__optional_keys__


@pytest.mark.parametrize(
    ("way", "declared", "common"),
    [
        ("new", {}, {}),
        ("existing", {}, {"replace": True}),
        ("existing", {"debounce": "5s"}, {}),
        ("merged", {}, {"replace": True}),
        ("member", {}, {}),
        ("callback", {}, {}),
        ("callback", {"debounce": "5s"}, {}),
    ],
    ids=str,
)
@pytest.mark.parametrize("size", [1, pytest.param(2, marks=pytest.mark.exhaustive)])
def test_no_option_is_dropped_in_silence(declare, caplog, *, way, declared, common, size):
    @declare(unique_by=[], **declared)
    def work(is_new: bool) -> None: ...

    # The batch comes last, because a member can only wait for older jobs.
    values = {
        name: one() if callable(one) else one for name, (one, _) in reversed(OPTIONS.items())
    }
    dropped, checked = [], 0
    for pair in combinations(OPTIONS, size):
        # Each value of this one is reported only once.
        values["max_attempts"] = next(ATTEMPTS)
        options = common | {name: values[name] for name in pair}
        key = {name: values[name] for name in pair if name in {"tenant", "unique_key"}}
        caplog.clear()
        with transaction.atomic():
            with suppress(InvalidOption, EnqueueError):
                WAYS[way](work.using(**key).prepare(False), work.using(**options).prepare(True))
            for row in ActiveJob.objects.filter(payload__is_new=True):
                checked += 1
                warned = re.findall(
                    r"\w+", " ".join(one.split(". ")[0] for one in caplog.messages)
                )
                missing = [name for name in pair if not OPTIONS[name][1](row, values[name])]
                dropped += [(name, pair) for name in missing if name not in warned]
            transaction.set_rollback(True)

    assert dropped == []
    assert checked > 8**size


def test_repeating_a_jobs_options_is_not_reported(caplog):
    options = {
        name: OPTIONS[name][0] for name in ("queue", "priority", "at", "expires", "tags", "meta")
    }
    for _ in range(2):
        noop.using(unique_key="key", replace=True, **options).enqueue()

    assert caplog.messages == []


@pytest.mark.parametrize("is_bulk", [False, True])
@pytest.mark.parametrize("name", ["queue", "priority", "at", "delay"])
def test_a_duplicate_with_another_option_is_reported_once(declare, caplog, name, is_bulk):
    @declare(name=f"duplicate.{uuid4().hex}")
    def work() -> None: ...

    def enqueue(key):
        request = work.using(unique_key=key, **{name: OPTIONS[name][0]})
        return enqueue_many([request.prepare()]) if is_bulk else request.enqueue()

    enqueue("same")
    enqueue("same")
    assert caplog.messages == []

    work.using(unique_key="other").enqueue()
    enqueue("other")
    enqueue("other")
    assert [one.args[:2] for one in caplog.records] == [(work.name, name)]


@pytest.mark.parametrize(
    ("old", "new", "reported"),
    [
        ({"tags": ["a", "b"], "meta": {"a": 1, "b": 2}}, {"tags": ["a"], "meta": {"a": 1}}, []),
        (
            {"tags": ["a"], "meta": {"a": 1}},
            {"tags": ["a", "b"], "meta": {"a": 1, "b": 2}},
            ["tags, meta"],
        ),
        ({"at": AT, "expires": "1h"}, {"at": AT, "expires": "1h"}, []),
        ({"priority": 5}, {"priority": 0}, ["priority"]),
    ],
    ids=str,
)
def test_a_replace_reports_only_the_values_that_the_job_lacks(caplog, old, new, reported):
    noop.using(unique_key="key", **old).enqueue()

    noop.using(unique_key="key", replace=True, **new).enqueue()

    assert [one.args[1] for one in caplog.records] == reported


def test_the_time_of_a_duplicate_is_not_reported_if_the_job_is_due_or_has_started(declare, caplog):
    @declare(name=f"duplicate.{uuid4().hex}", unique_by=[])
    def work() -> None: ...

    for year in (2020, 2021):
        work.using(at=AT.replace(year=year)).enqueue()
    ActiveJob.objects.update(started_at=timezone.now())
    work.using(at=AT).enqueue()
    work.using(delay="1h").enqueue()

    assert caplog.messages == []
