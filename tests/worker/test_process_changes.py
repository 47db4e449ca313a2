"""A worker that runs inside another program undoes its changes to the process."""

from __future__ import annotations

import logging
from types import SimpleNamespace

from django_pgjobs.worker.process_changes import changing_logger, once, patch, temporary_changes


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

    with temporary_changes(), changing_logger(__name__):
        logger.handlers, logger.propagate = [logging.NullHandler()], False
        logger.setLevel(logging.INFO)

    assert (logger.handlers, logger.level, logger.propagate) == ([handler], logging.NOTSET, True)
