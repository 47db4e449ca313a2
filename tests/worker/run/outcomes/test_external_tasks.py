"""The attempts of tasks whose own framework, such as Celery, acts on their results."""

from __future__ import annotations

import sys

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.handler.context import StopReason, tell_to_stop
from django_pgjobs.handler.lifecycle import Lifecycle
from tests.worker.attempts import new_attempt
from tests.worker.in_process import heard
from tests.worker.running import run_attempt

__all__ = ["heard"]


class External(Lifecycle):
    is_external = True

    def acknowledges_early(self, max_attempts):
        return max_attempts == 1


class Task(JobDefinition):
    lifecycle = External()


def run(handler, attempt=None, **options):
    registry = Registry()
    registry.add(Task(name="tests.job", function=handler, **options))
    return run_attempt(attempt or new_attempt(), registry)


@pytest.mark.parametrize("stored", [1, 3])
def test_a_task_that_is_acknowledged_early_has_one_attempt_and_needs_no_query(stored):
    def handler(context):
        return context.max_attempts

    assert run(handler, new_attempt(max_attempts=stored), max_attempts=1).result == "1"


@pytest.mark.parametrize("reason", [StopReason.CANCELLED, StopReason.ISOLATED])
def test_a_success_stands_although_the_task_was_told_to_stop(heard, reason):
    def handler(context):
        tell_to_stop(context, reason)
        return context.is_cancelled

    assert run(handler).outcome == "completed"
    assert heard == [("finished", "completed", False)]


def test_an_exit_is_no_success():
    def handler():
        sys.exit(0)

    assert run(handler).outcome == "failed"
