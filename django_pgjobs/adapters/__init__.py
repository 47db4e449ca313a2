"""The package's uses of other libraries' internals, and the checks that they still work.

A module that relies on undocumented behavior declares an ``Assumption``. Its callers then either
do without an optimization (``holds``) or refuse to go on (``require``) if a new version of the
library behaves differently. See docs/internals/adapters.md.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.core.exceptions import ImproperlyConfigured


@dataclass
class Assumption:
    """Undocumented behavior of a library, which is probed once, when it is first needed.

    Attributes:
        consequence: What goes wrong if the behavior has changed, as the end of a sentence.
        probe: Returns a false value or raises if the behavior has changed. It may be async.
    """

    library: str
    consequence: str
    probe: Callable[[], object]

    @cached_property
    def problem(self) -> str | None:
        """The message for the user, or None if the assumption holds."""
        try:
            if self._run_probe():
                return None
            cause = ""
        except Exception as error:
            cause = f" ({error!r})"
        return (
            f"The internals of {self.library} have changed{cause}, so {self.consequence}. "
            f"Upgrade django-pgjobs, or install an earlier version of {self.library}."
        )

    @cached_property
    def holds(self) -> bool:
        """Whether an optimization may rely on the assumption. If not, one warning is logged."""
        if self.problem:
            logging.getLogger("django_pgjobs").warning(self.problem)
        return not self.problem

    def require(self) -> None:
        """Raise ImproperlyConfigured unless a safeguard may rely on the assumption."""
        if self.problem:
            raise ImproperlyConfigured(self.problem)

    def _run_probe(self) -> object:
        probe: Any = self.probe
        if not iscoroutinefunction(self.probe):
            return probe()
        # This thread may be running an event loop, which now waits. So even wrap the probe in the
        # other thread: asgiref 3.8 would remember this loop, and schedule the probe on it.
        with ThreadPoolExecutor(1, "pgjobs-probe") as executor:
            return executor.submit(lambda: async_to_sync(probe)()).result()  # noqa: PLW0108
