"""The task of the Celery guide, and the job that it is rewritten as."""

from __future__ import annotations

import sys
from functools import partial
from smtplib import SMTPException
from types import ModuleType, SimpleNamespace

import celery
import pytest

from django_pgjobs.testing import advance, run_jobs

from .blocks import DOCS, blocks_of

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop(declare, monkeypatch):
    """Import the page's modules as a package whose orders record their receipts, or raise."""
    package = ModuleType("migrated")
    package.tries, package.marked, package.error = [], [], None
    monkeypatch.setitem(sys.modules, "migrated", package)

    def mail_receipt(pk):
        package.tries.append(pk)
        if package.error:
            raise package.error

    def get(pk):
        return SimpleNamespace(
            mail_receipt=lambda: mail_receipt(pk),
            mark_undeliverable=lambda: package.marked.append(pk),
        )

    models = SimpleNamespace(Order=SimpleNamespace(objects=SimpleNamespace(get=get)))
    monkeypatch.setitem(sys.modules, "migrated.models", models)
    # A real shared task would be added to every Celery app that later tests create.
    app = celery.Celery(set_as_current=False, fixups=[])
    monkeypatch.setattr(celery, "shared_task", partial(app.task, shared=False, lazy=False))
    page = DOCS / "guide" / "celery.md"
    tasks, jobs = [block.code for block in blocks_of(page) if block.caption.startswith("shop/")]
    for name, code in [("jobs", jobs), ("tasks", tasks)]:
        module = ModuleType(f"migrated.{name}")
        module.__package__ = "migrated"
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(code, vars(module))  # noqa: S102 - our own page
        setattr(package, name, module)
    return package


@pytest.mark.parametrize(
    ("error", "tries", "marked"), [(None, 1, []), (SMTPException(), 5, [7]), (KeyError(), 1, [])]
)
def test_the_job_retries_and_gives_up_like_the_task(shop, error, tries, marked):
    shop.error = error
    shop.tasks.send_receipt.apply((7,))
    assert (len(shop.tries), shop.marked) == (tries, marked)

    shop.jobs.send_receipt.delay(7)
    for _ in range(6):
        run_jobs(raise_errors=False)
        advance("1 minute")

    assert (len(shop.tries), shop.marked) == (2 * tries, 2 * marked)
