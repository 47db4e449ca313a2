"""A worker that runs inside another program undoes its changes to the process."""

from __future__ import annotations

import logging
import sys
from io import BytesIO, TextIOWrapper
from types import SimpleNamespace

import pytest

from django_pgjobs.worker.process_changes import (
    once,
    patch,
    temporary_changes,
    tracking_logger_changes,
)
from django_pgjobs.worker.startup import flush_each_line


def test_a_patch_is_undone_when_the_last_worker_stops_and_applied_for_the_next():
    owner = SimpleNamespace(value="original")
    apply = once(lambda: patch(owner, "value", "patched"))

    for _ in range(2):
        with temporary_changes():
            with temporary_changes():
                apply()
            assert owner.value == "patched"
        assert owner.value == "original"


def test_a_later_patch_by_the_program_stays():
    owner = SimpleNamespace(value="original")

    with temporary_changes():
        patch(owner, "value", "patched")
        owner.value = "later"

    assert owner.value == "later"


def test_a_logger_is_restored(monkeypatch):
    logger, handler = logging.getLogger(__name__), logging.NullHandler()
    monkeypatch.setattr(logger, "handlers", [handler])

    with temporary_changes(), tracking_logger_changes(__name__):
        logger.handlers, logger.propagate = [logging.NullHandler()], False
        logger.setLevel(logging.INFO)

    assert (logger.handlers, logger.level, logger.propagate) == ([handler], logging.NOTSET, True)


@pytest.mark.parametrize("was_on", [False, True])
def test_each_line_of_output_is_flushed_while_the_worker_runs(monkeypatch, was_on):
    monkeypatch.setattr(sys, "stdout", TextIOWrapper(BytesIO(), "utf-8", line_buffering=was_on))

    with temporary_changes():
        flush_each_line()
        assert sys.stdout.line_buffering

    assert sys.stdout.line_buffering is was_on
