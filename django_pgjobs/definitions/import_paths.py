"""Find modules that were imported by two paths, such as ``blog.jobs`` and ``apps.blog.jobs``."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterable
from os.path import realpath

from django.apps import apps
from django.conf import settings


def find_copies(modules: Iterable[str]) -> dict[str, str]:
    """Map each second import of a file to the one that counts, whichever came first."""
    by_file = defaultdict(list)
    for name in set(modules):
        if file := getattr(sys.modules.get(name), "__file__", None):
            by_file[realpath(file)].append(name)
    ranked = [sorted(names, key=_rank) for names in by_file.values() if len(names) > 1]
    return {
        name: first
        for first, *others in ranked
        for name in others
        # Otherwise two apps share a file on purpose, through a link.
        if name.endswith(f".{first}") or first.endswith(f".{name}")
    }


def _rank(name: str) -> tuple[bool, int]:
    """Prefer the path that the settings name, because every process imports that one."""
    listed = getattr(settings, "PGJOBS", {}).get("JOB_MODULES") or ()
    is_installed = any(name.startswith(f"{app.name}.") for app in apps.app_configs.values())
    return not (is_installed or name in listed), len(name)
