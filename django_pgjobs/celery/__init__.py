"""Celery integration: run unedited tasks as jobs, move tasks to jobs, or send jobs to a broker."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from .lane import send
    from .moving.calls import CeleryJob, with_delay
    from .results import ResultBackend as ResultBackend
    from .transport import Transport as Transport

# Without Transport and ResultBackend, so that ``import *`` works where Celery isn't installed.
__all__ = ["CeleryJob", "send", "with_delay"]

#: Imported on first use: some need Celery, and the ``celery`` command may not set up Django.
_MODULES: Final = {
    "CeleryJob": "moving.calls",
    "with_delay": "moving.calls",
    "send": "lane",
    "ResultBackend": "results",
    "Transport": "transport",
}


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name in {"ResultBackend", "Transport"}:
        import_module(".loading", __name__).set_up_django()
    return getattr(import_module(f".{_MODULES[name]}", __name__), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
