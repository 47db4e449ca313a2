"""Celery's own log line has no argument, result or error of an encrypted task."""

from __future__ import annotations

import logging

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.testing import run_jobs

from . import tasks

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("encrypts", [False, True])
def test_the_line_has_values_only_without_encryption(settings, caplog, encrypts):
    settings.PGJOBS = {**settings.PGJOBS, "ENCRYPT": encrypts, "ENCRYPTION_KEYS": [new_key()]}
    tasks.add.delay("hunter", "2")
    tasks.fail.delay()

    with caplog.at_level(logging.INFO, "celery.app.trace"):
        run_jobs(raise_errors=False)

    lines = [
        f"{caplog.handler.format(record)} {record.data}"
        for record in caplog.records
        if record.name == "celery.app.trace"
    ]
    assert [("shop.add" in line, "shop.fail" in line) for line in lines] == [(1, 0), (0, 1)]
    assert ["hunter" in lines[0], "no such order" in lines[1]] == [not encrypts] * 2
