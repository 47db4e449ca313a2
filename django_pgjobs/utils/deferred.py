"""The modules that are imported on first use, because declaring a job doesn't need them.

Every web process, command and test run imports our models, ModelAdmins and checks, and the
project's jobs. That code reaches a module below as ``from . import enqueueing``, which gives it a
placeholder, and calls ``enqueueing.new_job()``. It must not import a name from one, except under
``TYPE_CHECKING``. ``tests/test_apps.py`` checks that. All other code imports them as usual.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any, Final

#: For each package, its deferred modules. Importing one must not need settings or models.
DEFERRED: Final = {
    # The statements.
    "store": ("job_rows", "schedules"),
    "store.connections": ("failures",),
    "store.copies": ("installation",),
    "store.gates": ("admission", "breakers", "dependencies", "hooks"),
    "store.maintenance": ("restores",),
    "store.operations": ("edits",),
    "store.shards": ("ids",),
    # What a running handler uses through its context.
    "handler": (
        "cursors",
        "encryption",
        "output",
        "persistence",
        "progress",
        "results",
        "shutdowns",
    ),
    "handler.steps": ("calls", "journal", "order", "unreached", "unread", "values", "waits"),
    # The enqueue pipeline, and the handles that it returns.
    "producer": ("batches", "enqueueing", "fast_path", "meta", "routing", "tenants"),
    "producer.handles": ("enqueued", "output", "step_states"),
    "producer.keys": ("callers", "finding"),
    # Secrets, encryption, Django's tasks, and filters on arguments.
    "arguments": ("secret_values",),
    "definitions": ("django_tasks",),
    "definitions.filtering": ("encrypted_filters", "task_filters"),
    "definitions.privacy": ("encryption",),
    # Schedules, for a project that declares none.
    "cron": ("dates", "day_fields", "fields", "intervals", "mistakes", "previews", "timetables"),
    # Last, because this package's __init__ imports modules that need the placeholders above.
    "definitions.schedules": ("slots",),
}


class DeferredModule:
    """A placeholder that imports a module when one of its attributes is first used.

    ``importlib.util.LazyLoader`` would put it in ``sys.modules``, where the autoreloader and
    others would trigger it. Before Python 3.12, it also shows other threads an empty module.
    """

    __slots__ = ("__dict__", "__path")

    def __init__(self, path: str) -> None:
        self.__path = path

    def __getattr__(self, name: str) -> Any:
        # This waits if another thread is importing the module.
        module = import_module(self.__path)
        # Share its namespace, so that later lookups don't come here and see any patches.
        self.__dict__ = vars(module)
        return getattr(module, name)


def import_deferred_modules() -> None:
    """Import them all, in a process that runs jobs or maintenance.

    Later, a timeout could interrupt the import, a fork could inherit its lock, or a deploy could
    have replaced the files.
    """
    for package, names in DEFERRED.items():
        for name in names:
            import_module(f"django_pgjobs.{package}.{name}")


def _add_placeholders() -> None:
    """Put a placeholder on each module's package. The real import replaces it there."""
    for package, names in DEFERRED.items():
        parent = import_module(f"django_pgjobs.{package}")
        for name in names:
            vars(parent).setdefault(name, DeferredModule(f"{parent.__name__}.{name}"))


_add_placeholders()
