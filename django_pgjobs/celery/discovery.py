"""Add the tasks of the project's Celery app, if it has one, to the registry of jobs."""

from __future__ import annotations

import logging
from typing import Any, Final

from django.apps import apps

from ..definitions.definition import JobDefinition
from ..definitions.discovery import import_other_modules
from ..definitions.registry import FailedImport, Registry
from .loading import find_app, load_app

logger: Final = logging.getLogger("django_pgjobs")


def discover(registry: Registry) -> list[FailedImport] | None:
    """Import the modules that may declare jobs, and register a job for each Celery task."""
    failures = import_other_modules(registry)
    if failures is None:
        return None
    try:
        load_app()
    except Exception:
        logger.exception("Could not import the Celery app or its tasks, so some are unknown.")
        failures.append(FailedImport("the Celery app", may_declare=False))
    if (app := _find_app_quietly()) is not None:
        from .running.lifecycle import install  # noqa: PLC0415

        install(app, registry)
    return failures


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
