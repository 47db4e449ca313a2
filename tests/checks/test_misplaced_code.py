"""The checks for a decorator above ``@job``, and for settings outside ``PGJOBS``."""

from __future__ import annotations

import sys
from types import ModuleType

import pytest
from django.core.checks import run_checks
from django.test import override_settings

PRELUDE = """
import functools
from django.db import transaction
from django_pgjobs import job
from django_pgjobs.celery import with_delay

def bare(function):
    def wrapper():
        return function()
    return wrapper

class Locked:
    def __init__(self, function):
        self.function = function
    def __call__(self): ...

def unbound(function):
    def wrapper():
        return never
    return wrapper
    never = None
"""


def reported(check_id):
    return [str(one) for one in run_checks() if one.id == check_id]


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("@transaction.atomic\n@job(cron='@daily')\ndef bill(): ...", 1),
        ("@bare\n@bare\n@job\ndef bill(): ...", 1),
        ("@Locked\n@with_delay\n@job\ndef bill(): ...", 1),
        ("@functools.cache\n@job\ndef bill(): ...", 1),
        ("@job\n@transaction.atomic\ndef bill(): ...", 0),
        ("@job\n@bare\ndef bill(): ...", 0),
        ("@unbound\n@job\ndef bill(): ...", 0),
        ("@with_delay\n@job\ndef bill(): ...", 0),
        ("def bill(): ...\nbill.later = job(bill)", 0),
        ("def bill(): ...\nlater = job(transaction.atomic(bill))", 0),
        ("@job\ndef bill(): ...\nbill = bill.enqueue", 0),
        ("@job\ndef bill(): ...\nlater = bill\ndef bill(): later.enqueue()", 0),
        ("class Jobs:\n @staticmethod\n @job\n def bill(): ...", 0),
    ],
)
def test_a_decorator_above_job(declare, monkeypatch, source, count):
    monkeypatch.setitem(sys.modules, "billing", module := ModuleType("billing"))
    exec(PRELUDE + source, vars(module))  # noqa: S102

    assert ["billing.bill" in one for one in reported("pgjobs.E014")] == [True] * count


@pytest.mark.parametrize(
    ("name", "value", "used", "count"),
    [
        ("PGJOBS_CONCURRENCY", 4, {}, 1),
        ("PGJOBS_CONCURENCY", 4, {}, 1),
        ("PG_JOBS", {"CONCURRENCY": 4}, {}, 1),
        ("DJANGO_PGJOBS", {"CONCURRENCY": 4}, {"LISTEN": True}, 1),
        ("PGJOBS_SETTINGS", {"CONCURRENCY": 4}, {}, 1),
        ("PGJOBS_CONCURRENCY", "4", {"CONCURRENCY": 4}, 0),
        ("PGJOBS_WORKER_CONCURRENCY", 4, {"PROCESS_CONCURRENCY": 4}, 0),
        ("PGJOBS_PRODUCTION", {"CONCURRENCY": 4}, {"LISTEN": True}, 0),
        ("PGJOBS_ENABLED", True, {}, 0),
        ("PGJOBS_DATABASE_URL", "postgres:///jobs", {}, 0),
        ("PG_JOBS", 4, {}, 0),
    ],
)
def test_a_setting_outside_pgjobs(name, value, used, count):
    # The fixture would add the suite's own keys to PGJOBS.
    with override_settings(PGJOBS=used, **{name: value}):
        found = reported("pgjobs.E013")

    assert [name in one and "'CONCURRENCY'" in one for one in found] == [True] * count
