"""Keep modules importable by the paths that they had in a release, for programs and pickles."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

#: Private modules that were at the top level, or define a public or pickled name. A path in the
#: API reference gets a file instead, so that type checkers find it.
MOVED: Final = {
    f"django_pgjobs.{old}": f"django_pgjobs.{new}"
    for old, new in {
        "celery_worker": "celery.worker",
        "compat": "adapters.compat",
        "definitions.tenants": "parsing.tenants",
        "gate_names": "schema.gate_names",
        "job_columns": "schema.job_columns",
        "job_data": "schema.job_data",
        "producer.enqueued": "producer.handles.enqueued",
        "producer.job_states": "producer.handles.job_states",
        "producer.output": "producer.handles.output",
        "producer.step_states": "producer.handles.step_states",
        "schedule_policies": "policies",
        "sql": "store.sql",
        "suggestions": "parsing.suggestions",
    }.items()
}


class MovedModules(MetaPathFinder, Loader):
    """An import hook that answers an old path with the module at its new one."""

    def find_spec(self, fullname: str, path: object, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(fullname, self) if _new_path(fullname) else None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(str(_new_path(module.__name__)))


def _new_path(path: str) -> str | None:
    """Return today's path of a moved module, or of a module in a moved package, or else None."""
    package, _, module = path.rpartition(".")
    return f"{MOVED[package]}.{module}" if package in MOVED else MOVED.get(path)


def install() -> None:
    """Add the hook before the others, which would load a second copy of a package's module."""
    sys.meta_path.insert(0, MovedModules())
