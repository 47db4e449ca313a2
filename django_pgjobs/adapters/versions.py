"""Optional libraries that another package may have installed, ignoring our extras' bounds."""

from __future__ import annotations

import re
from importlib.metadata import PackageNotFoundError, version
from typing import Final

#: The lower bounds of the extras.
_MINIMUM: Final = {"django-tasks": "0.12", "sentry-sdk": "2"}


def explain_outdated(library: str) -> str | None:
    """Return a message if a library is installed but too old. This doesn't import it."""
    try:
        installed = version(library)
    except PackageNotFoundError:
        return None
    minimum = _MINIMUM[library]
    if _numbers(installed) >= _numbers(minimum):
        return None
    return f"django-pgjobs needs {library} {minimum} or later, but {installed} is installed."


def _numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", text)]
