"""The system check of the project's ``decimal`` context."""

from __future__ import annotations

import decimal
from typing import Any, Final

from django.core.checks import CheckMessage, Warning, register

#: Everything that decides a result. The flags only record what has happened.
_OPTIONS: Final = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")


@register()
def check_decimal_context(**kwargs: Any) -> list[CheckMessage]:
    """Warn if a new thread would compute differently from the one that loaded the project.

    The worker doesn't copy the context, because that would change the amounts of existing jobs.
    """
    return [
        Warning(
            f"decimal.getcontext().{name} differs from decimal.DefaultContext.{name}, which jobs "
            "in threads and in the event loop get. They may compute other amounts than a view or "
            "a command.",
            hint="Set both to the same value in your settings.",
            id="pgjobs.W023",
        )
        for name in _OPTIONS
        if getattr(decimal.getcontext(), name) != getattr(decimal.DefaultContext, name)
    ]
