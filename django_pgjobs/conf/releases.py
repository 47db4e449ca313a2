"""The release that statistics are recorded under, even in a project that doesn't name one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from hashlib import sha256
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from django.apps import apps
from django.conf import settings

from . import get_settings

_LIBRARY_FOLDERS: Final = frozenset({"site-packages", "dist-packages", "django_pgjobs"})


def release_or_checksum() -> str:
    """Return the configured release, or else a checksum of the project's Python files.

    The files are read once. Call this at startup, because a deploy may replace them in place.
    """
    return get_settings().current_release or _checksum_of_project()


def checksum_packages(packages: Iterable[str]) -> str:
    """Return a checksum of top-level packages' source, which is the same on every host."""
    digest = sha256()
    for package in sorted(packages):
        # A failure here must not keep a worker from starting. __main__ raises ValueError.
        with suppress(ImportError, OSError, ValueError):
            for file in _package_files(package):
                with suppress(OSError):
                    digest.update(file.read_bytes())
    return f"code-{digest.hexdigest()[:7]}"


def is_in_library_folder(path: str) -> bool:
    """Return whether a path is that of an installed package, or of django-pgjobs."""
    return not _LIBRARY_FOLDERS.isdisjoint(Path(path).parts)


@cache
def _checksum_of_project() -> str:
    modules = [
        *(app.name for app in apps.get_app_configs() if not is_in_library_folder(app.path)),
        *get_settings().job_modules,
        # The URLconf leads to the project's package even if it is installed like a library.
        getattr(settings, "ROOT_URLCONF", None),
    ]
    return checksum_packages({name.partition(".")[0] for name in modules if isinstance(name, str)})


def _package_files(package: str) -> Iterator[Path]:
    if (spec := find_spec(package)) is None:
        return
    if spec.submodule_search_locations:
        for folder in spec.submodule_search_locations:
            yield from _files_in(Path(folder))
    elif spec.origin:
        yield Path(spec.origin)


def _files_in(folder: Path) -> Iterator[Path]:
    """Yield the modules of a package, without entering folders of data or uploads."""
    for path in sorted([*folder.glob("*.py"), *folder.glob("*/__init__.py")]):
        # Settings may differ between the hosts of one deploy.
        if "settings" in str(path.relative_to(folder)):
            continue
        if path.parent == folder:
            yield path
        elif not path.parent.is_symlink():
            yield from _files_in(path.parent)
