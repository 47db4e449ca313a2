"""Tasks for tests. No module imports them at startup: workers have to discover them."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from importlib import import_module
from time import sleep
from typing import Any

from django.contrib.auth.models import Group

from django_pgjobs import Cancel
from tests.settings import TASKS_FRAMEWORK

#: Django's, or its backport's.
task = import_module(TASKS_FRAMEWORK).task


class Broken(Exception):
    """What the failing tasks raise."""


@task
def echo(*args: Any, **kwargs: Any) -> list[Any]:
    """Return what it was given."""
    return [args, kwargs]


@import_module("django_tasks").task
def echo_of_backport(*args: Any, **kwargs: Any) -> list[Any]:
    """Use the backport's decorator on every Django version, as Wagtail's tasks do."""
    return [args, kwargs]


@task
async def echo_async(*args: Any, **kwargs: Any) -> list[Any]:
    """Return what it was given, from a coroutine."""
    return [args, kwargs]


@task(takes_context=True)
def describe(context: Any, *, succeeds_at: int = 1) -> list[Any]:
    """Return its context once it has been attempted the given number of times."""
    if context.attempt < succeeds_at:
        raise Broken(f"attempt {context.attempt}")
    result = context.task_result
    return [result.id, context.attempt, result.worker_ids, len(result.errors), result.args]


@task(takes_context=True)
async def describe_async(context: Any) -> list[Any]:
    """Return what it knows about itself, from a coroutine."""
    return [context.task_result.id, context.attempt]


@task
def fail(text: str = "broken") -> None:
    """Raise."""
    raise Broken(text)


@task
async def fail_async() -> None:
    """Raise, in an event loop."""
    raise Broken("async")


@task
def cancel() -> None:
    """Cancel itself, as a job can."""
    raise Cancel("not needed")


@task
def leave() -> None:
    """Try to exit the program."""
    raise SystemExit("bye")


@task
def give(name: str) -> Any:
    """Return a value that is hard or impossible to store as a result."""
    values = {"function": give, "nan": float("nan"), "large": "x" * 1_100_000}
    return (values | {"long with NUL": "x\0" * 100_000})[name]


@task
def identify() -> int:
    """Return the id of the process that runs it."""
    return os.getpid()


@task
def crash() -> None:
    """Exit the process without raising."""
    os._exit(7)


@task
def hang() -> None:
    """Never return."""
    while True:
        sleep(0.01)


@task
async def hang_async() -> None:
    """Never return, in an event loop."""
    await asyncio.Event().wait()


@task
def swallow() -> None:
    """Catch the timeout, and return."""
    with suppress(Exception):
        hang.func()


@task
async def swallow_async() -> None:
    """Catch the timeout's cancellation, and return."""
    with suppress(asyncio.CancelledError):
        await hang_async.func()


@task
def add_group(name: str, then: str = "") -> None:
    """Write to the database, then fail if an error message was given."""
    Group.objects.create(name=name)
    if then:
        raise Broken(then)


@task(backend="immediate")
def stay() -> None:
    """Belong to another backend."""


def plain() -> None:
    """Do nothing. This is a plain function, not a task."""


#: Its path leads to a function.
renamed = task(plain)
