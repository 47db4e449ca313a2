"""The names under which other layers leave notes for the reporter."""

from __future__ import annotations

from typing import Final

#: An attribute of log records that Sentry's logging integration must not turn into an event.
IS_REPORTED: Final = "is_reported_to_sentry"

#: An attribute of exceptions that send no event, although their job is dead.
IS_EXPECTED: Final = "is_expected_by_pgjobs"
