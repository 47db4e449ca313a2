"""Add the tasks of the project's Celery app, if it has one, to the registry of jobs."""

from __future__ import annotations

import logging
from functools import partial
from typing import Any, Final

from django.apps import apps

from ..definitions.definition import JobDefinition
from ..definitions.discovery import import_other_modules
from ..definitions.registry import FailedImport, Registry
from .loading import add_scheme, find_app, load_app

logger: Final = logging.getLogger("django_pgjobs")

_FAILURE: Final = "Could not import the Celery app or its tasks, so some are unknown."


def discover(registry: Registry) -> list[FailedImport] | None:
    """Import the modules that may declare jobs, and register a job for each Celery task."""
    failures = import_other_modules(registry)
    if failures is None:
        return None
    try:
        load_app()
    except Exception:
        logger.warning(_FAILURE, exc_info=True)
        failures.append(FailedImport("the Celery app", may_declare=False))
    if (app := _find_app_quietly()) is not None:
        from .running.lifecycle import install  # noqa: PLC0415

        install(app, registry)
        registry.worker_discoverer = partial(_discover_as_worker, app)
    return failures


def prepare_worker() -> None:
    """Run the receivers of ``import_modules``, which the import of a task module may depend on."""
    if (app := _find_app_quietly()) is not None:
        _import_as_worker(app)


def _discover_as_worker(app: Any, registry: Registry) -> None:
    from .running.definitions import register  # noqa: PLC0415

    _import_as_worker(app)
    register(app, registry, list(app.tasks))


def _import_as_worker(app: Any) -> None:
    from .internals import import_tasks_as_worker  # noqa: PLC0415

    add_scheme()
    try:
        import_tasks_as_worker(app)
    except Exception:
        logger.exception(_FAILURE)


def find_definition(registry: Registry, name: str) -> JobDefinition | None:
    """Register the job of a task that was declared after discovery, and return it."""
    if not apps.ready or (app := _find_app_quietly()) is None:
        return None
    from .running.definitions import register  # noqa: PLC0415

    register(app, registry, [name])
    return registry.peek(name)


def _find_app_quietly() -> Any:
    try:
        return find_app()
    except Exception:
        # Discovery logs it, and the system checks report it.
        return None
