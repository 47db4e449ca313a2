"""The job and the forwarding task of the Celery migration guide."""

from __future__ import annotations

import sys
from smtplib import SMTPException
from types import ModuleType, SimpleNamespace

import pytest

from django_pgjobs.testing import advance, enqueued, run_jobs

from .blocks import DOCS, blocks_of

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop(declare, monkeypatch):
    """Import the page's modules as a package whose orders record their receipts, or raise."""
    package = ModuleType("migrated")
    package.mailed, package.error = [], None
    monkeypatch.setitem(sys.modules, "migrated", package)

    def mail_receipt(pk):
        if package.error:
            raise package.error
        package.mailed.append(pk)

    def get(pk):
        return SimpleNamespace(mail_receipt=lambda: mail_receipt(pk))

    models = SimpleNamespace(Order=SimpleNamespace(objects=SimpleNamespace(get=get)))
    monkeypatch.setitem(sys.modules, "migrated.models", models)
    page = DOCS / "start" / "migrating-from-celery.md"
    _, jobs, tasks = [block.code for block in blocks_of(page) if block.language == "python"]
    for name, code in [("jobs", jobs), ("tasks", tasks)]:
        module = ModuleType(f"migrated.{name}")
        module.__package__ = "migrated"
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(code, vars(module))  # noqa: S102 - our own page
        setattr(package, name, module)
    yield package
    task = package.tasks.send_receipt
    task.app.tasks.unregister(task.name)


def test_a_message_is_forwarded_as_a_job(shop):
    shop.tasks.send_receipt.apply((7,), throw=True)

    assert enqueued(shop.jobs.send_receipt) == [{"order_id": 7}]
    assert shop.mailed == []


@pytest.mark.parametrize("argument", ["x" * 80_000, b"bytes"], ids=["too large", "unsupported"])
def test_a_message_that_cannot_be_enqueued_is_run_in_place(shop, argument):
    shop.tasks.send_receipt.apply((argument,), throw=True)

    assert enqueued(shop.jobs.send_receipt) == []
    assert shop.mailed == [argument]


@pytest.mark.parametrize(("error", "attempts"), [(SMTPException(), 5), (KeyError(), 1)])
def test_the_job_retries_only_what_the_task_retried(shop, error, attempts):
    shop.error = error
    shop.jobs.send_receipt.delay(7)

    runs = []
    for _ in range(6):
        runs += run_jobs(raise_errors=False)
        advance("1 minute")

    assert len(runs) == attempts
    assert runs[-1].job.status == "dead"
