"""The id of a task's result, as in ``1317-kfbmhaodpjcegnlibkhfmaod``: its job's id and a token.

The ids of Django's own backends are random, so views take them from URLs without checking who owns
the task. A job that has no token in its meta, such as one from SQL, has the bare number.
"""

from __future__ import annotations

import re
from secrets import token_hex
from typing import Final

RESULT_ID: Final = re.compile(r"([0-9]{1,19})(?:-[a-p]{24})?")

#: Without digits, because an erasure by a number would find some tokens by chance.
_LETTERS: Final = str.maketrans("0123456789", "ghijklmnop")


def new_token() -> str:
    """Return the random part for a new task."""
    return token_hex(12).translate(_LETTERS)


def format_result_id(job_id: int, token: str | None) -> str:
    """Return the id of the result of a job that has this token, or none."""
    return f"{job_id}-{token}" if token else str(job_id)
