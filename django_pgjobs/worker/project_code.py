"""Tell the project's code from a library's.

A library is installed, or comes with Python. An installed package still counts as the project's if
it declares a job, or if its distribution has the project's settings or URLs.
"""

from __future__ import annotations

import os
import sys
import sysconfig
from functools import cache, lru_cache
from importlib.metadata import Distribution, distributions
from pathlib import Path
from types import CodeType, FrameType
from typing import Final

from django.conf import settings

from ..conf.releases import is_in_library_folder
from ..definitions.registry import registry
from ..exceptions import JobTimeout
from .frames import Frame

_OUR_PACKAGE: Final = __name__.partition(".")[0]

#: If a job's function is in one of these packages, only its module counts as the project's code.
_FRAMEWORKS: Final = frozenset({_OUR_PACKAGE, "django", *sys.stdlib_module_names})

_STANDARD_LIBRARY: Final = sysconfig.get_path("stdlib")


def is_project_code(frame: Frame | FrameType) -> bool:
    """Return whether a frame runs the project's code, or a function that expects JobTimeout."""
    module = frame.f_globals.get("__name__")
    path = frame.f_globals.get("__file__")
    if expects_timeout(frame.f_code) and not is_our_code(frame):
        return True
    if not (isinstance(module, str) and isinstance(path, str)):
        # Code from exec(). If it has a module name, a library has generated it.
        return module in (None, "__main__")
    return _is_project_module(module, path, registry.version)


def expects_timeout(code: CodeType) -> bool:
    """Return whether a function names JobTimeout, as in an ``except`` clause."""
    return JobTimeout.__name__ in code.co_names


def is_our_code(frame: Frame | FrameType) -> bool:
    """Return whether a frame runs code of django-pgjobs."""
    return _top_level_package(str(frame.f_globals.get("__name__"))) == _OUR_PACKAGE


@lru_cache(maxsize=4096)
def _is_project_module(module: str, path: str, registry_version: int) -> bool:
    if not (_is_installed(path) or path.startswith(_STANDARD_LIBRARY)):
        return True
    job_modules = {str(job.function.__module__) for job in registry.peek_definitions()}
    packages = {*map(_top_level_package, job_modules), *installed_project_packages()} - _FRAMEWORKS
    return module in job_modules or _top_level_package(module) in packages


@cache
def installed_project_packages() -> frozenset[str]:
    """Return the top-level names of a project that is installed as a wheel.

    Call this at startup: reading the files takes seconds beside a handler that holds the GIL.
    """
    # Fill this cache even if the project isn't installed, so that no timeout has to wait for it.
    _files_in_target_folders()
    modules = [getattr(settings, name, None) for name in ("SETTINGS_MODULE", "ROOT_URLCONF")]
    settings_packages = {
        _top_level_package(module) for module in modules if isinstance(module, str)
    }
    if not any(map(_may_be_installed, settings_packages)):
        return frozenset()
    project_packages = set(settings_packages)
    for distribution in distributions():
        packages = {
            _top_level_package(file.partition("/")[0])
            for file in _list_recorded_files(distribution)
        }
        if not settings_packages.isdisjoint(packages):
            project_packages |= packages
    return frozenset(project_packages)


def _may_be_installed(package: str) -> bool:
    path = getattr(sys.modules.get(package), "__file__", None)
    return path is None or _is_installed(path)


def _is_installed(path: str) -> bool:
    return is_in_library_folder(path) or os.path.normpath(path) in _files_in_target_folders()


@cache
def _files_in_target_folders() -> frozenset[str]:
    """Return the modules from ``pip install --target``, whose folder may hold the project too."""
    folders = {str(Path(entry).absolute()) for entry in sys.path}
    return frozenset(
        os.path.normpath(f"{folder}/{file}")
        for folder in folders
        if not is_in_library_folder(folder)
        for distribution in distributions(path=[folder])
        for file in _list_recorded_files(distribution)
        if file.endswith(".py")
    )


def _list_recorded_files(distribution: Distribution) -> list[str]:
    # Distribution.files is slow, and also lists the sources of a checkout.
    lines = (distribution.read_text("RECORD") or "").splitlines()
    return [line.partition(",")[0] for line in lines]


def _top_level_package(module: str) -> str:
    return module.partition(".")[0]
