"""The project's ``decimal`` context applies in its jobs, but not to what this package computes.

Python keeps a context for one thread only.
"""

from __future__ import annotations

import decimal
from contextlib import AbstractContextManager
from typing import Final

#: The options that decide a result. The flags only record what has happened.
_OPTIONS: Final = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")

#: Python's own value of each.
_PYTHON_DEFAULTS: Final = decimal.Context(
    prec=28,
    rounding=decimal.ROUND_HALF_EVEN,
    Emin=-999_999,
    Emax=999_999,
    capitals=1,
    clamp=0,
    traps=[decimal.DivisionByZero, decimal.InvalidOperation, decimal.Overflow],
)

#: The context of the thread that loaded the project. Not a copy, so that it has later changes.
_loaded: Final[list[decimal.Context]] = []


def own_arithmetic() -> AbstractContextManager[decimal.Context]:
    """Compute with Python's defaults in the block, whatever the project has chosen."""
    return decimal.localcontext(_PYTHON_DEFAULTS)


def note_decimal_context() -> None:
    """Take the calling thread's context as the project's."""
    _loaded[:] = [decimal.getcontext()]


def copy_decimal_context() -> decimal.Context:
    """Return a copy of the project's context, without its flags."""
    context = (_loaded[0] if _loaded else decimal.DefaultContext).copy()
    context.clear_flags()
    # A project that sets only DefaultContext doesn't reach a thread that already has a context.
    for name in _OPTIONS:
        if getattr(context, name) == getattr(_PYTHON_DEFAULTS, name):
            setattr(context, name, getattr(decimal.DefaultContext, name))
    return context
