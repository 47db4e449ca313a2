"""Versions of Python and libraries that install with the package, but aren't supported."""

from __future__ import annotations

import platform
import re
from importlib.metadata import PackageNotFoundError, version
from typing import Final

import django

#: The newest versions that the tests run on. A worker uses private APIs of both.
NEWEST_TESTED: Final = {"Python": "3.15", "Django": "6.1"}

#: The lower bounds of the extras, which another package may ignore when it installs the library.
_MINIMUM: Final = {"django-tasks": "0.12", "sentry-sdk": "2"}


def explain_outdated(library: str) -> str | None:
    """Return a message if a library is installed but too old. This doesn't import it."""
    try:
        installed = version(library)
    except PackageNotFoundError:
        return None
    minimum = _MINIMUM[library]
    if _parse_version(installed) >= _parse_version(minimum):
        return None
    return f"django-pgjobs needs {library} {minimum} or later, but {installed} is installed."


def explain_untested() -> str | None:
    """Return a message if Python or Django is newer than the tested versions."""
    running = {"Python": platform.python_version(), "Django": django.__version__}
    untested = [
        f"{name} {running[name]} (the newest tested is {newest})"
        for name, newest in NEWEST_TESTED.items()
        if _parse_version(running[name])[:2] > _parse_version(newest)
    ]
    if not untested:
        return None
    return (
        f"This version of django-pgjobs has not been tested with {' or '.join(untested)}. "
        "Timeouts and connection cleanup use private APIs, which may have changed. Upgrade "
        "django-pgjobs, or use a tested version."
    )


def _parse_version(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", text)]
