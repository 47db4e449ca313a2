"""Exceptions and signals for packages that use the django-tasks backport on Django 6.

Both frameworks share the ``TASKS`` setting and so this backend. The backport is looked up in
``sys.modules``, because code that hasn't imported it can't be listening to it.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ..adapters import compat
from ..utils.observers import notify_each


def send_signal(name: str, sender: type, *results: compat.TaskResult[..., Any]) -> None:
    """Send the task signal of this name for each result, once in each framework."""
    signal = getattr(compat, name)
    backported = getattr(sys.modules.get("django_tasks.signals"), name, signal)
    for distinct_signal in dict.fromkeys([signal, backported]):
        notify_each(distinct_signal, sender, [{"task_result": result} for result in results])


@contextmanager
def shared_exceptions() -> Iterator[None]:
    """Make an exception of ``django.tasks`` an instance of the backport's counterpart too."""
    try:
        yield
    except Exception as error:
        error_class = type(error)
        backport = sys.modules.get("django_tasks.exceptions")
        name = error_class.__name__
        counterpart = getattr(backport, name, None) or getattr(backport, f"{name}Error", None)
        if (
            error_class.__module__ == "django.tasks.exceptions"
            and counterpart
            and not isinstance(error, counterpart)
        ):
            # It is still recorded and pickled as Django's class, which can be imported.
            body = {
                "__module__": error_class.__module__,
                "__reduce__": lambda self: (error_class, self.args),
            }
            error.__class__ = type(name, (error_class, counterpart), body)
        raise
