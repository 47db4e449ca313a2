"""Module paths that only stored data uses: older pickles in a cache, and the classes of errors.

No file has such a path. A placeholder in ``sys.modules`` finds the class where it is defined.
"""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType
from typing import Any, Final

#: For each stored path, its classes and the modules that define them. Both are relative to the
#: package.
_STORED: Final = {
    "administration.filters": {"UnsuccessfulFilter": "operations.filters"},
    "administration.operations.erasure": {"Erasure": "operations.actions.erasure"},
    "definitions.arguments.builders": {"Misfit": "arguments.builders"},
    "definitions.attempts.results": {"Misfit": "handler.results"},
    "producer.enqueued": {"JobState": "producer.handles.job_states"},
}


class _StoredModule(ModuleType):
    """Imports a class when it is asked for."""

    def __getattr__(self, name: str) -> Any:
        homes = _STORED[self.__name__.removeprefix("django_pgjobs.")]
        if name not in homes:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"django_pgjobs.{homes[name]}"), name)


def register_stored_paths() -> None:
    """Make the stored paths importable."""
    for path in _STORED:
        name = f"django_pgjobs.{path}"
        sys.modules[name] = _StoredModule(name)
