"""The stored ``on_failure`` hooks, and the jobs that they enqueue."""

from __future__ import annotations

from dataclasses import replace

import pytest
from django.db import connection

from django_pgjobs.store.gates.hooks import DeclaredHook, declare_hooks
from tests.factories import running_job
from tests.store import rows
from tests.store.calls import end
from tests.store.rows import select

pytestmark = pytest.mark.django_db

HOOK = DeclaredHook(job_name=rows.NAME, hook_name="refund", queue="mail")


def test_each_option_of_a_hook_can_change_alone():
    declare_hooks(connection, [hook := HOOK])
    for field, value in [
        ("hook_name", "undo"),
        ("arguments", []),
        ("arguments", ["a", "b"]),
        ("arguments", None),
        ("queue", "urgent"),
        ("priority", 2),
        ("max_attempts", 3),
        ("version", 4),
    ]:
        declare_hooks(connection, [hook := replace(hook, **{field: value})])

        assert select("queue_name" if field == "queue" else field, "job_hooks") == [value]


def test_only_a_job_that_is_declared_without_its_hook_loses_it():
    hooks = [replace(HOOK, job_name=name) for name in ("kept", "removed", "unknown")]
    declare_hooks(connection, hooks)

    declare_hooks(connection, [hooks[0], DeclaredHook(job_name="removed")])

    assert select("job_name", "job_hooks") == ["kept", "unknown"]


@pytest.mark.parametrize("runs_hook", [False, True])
def test_a_dead_job_frees_its_group_with_or_without_its_hook(runs_hook):
    declare_hooks(connection, [HOOK])

    end(connection, running_job(group_key="g"), may_retry=False, runs_hook=runs_hook)

    assert select("job_name", "jobs_active") == ["refund"] * runs_hook
    assert "group 0/g" in select("gate", "pgjobs_gate_changes")
