"""A job's output for operators, who must see the job even if its encryption key is missing."""

from __future__ import annotations

from typing import Any

from ...handler.encryption import DECRYPTION_ERRORS
from ...models import ActiveJob, CompletedJob
from ...producer.handles.output import Position, read_new_output


def show_output(job: ActiveJob | CompletedJob) -> dict[str, Any]:
    """Return the output's ``text`` and ``is_cut``, or a ``text`` that says why it is missing."""
    try:
        output = read_new_output([(job, Position())])[0]
    except DECRYPTION_ERRORS as error:
        return {"text": str(error)}
    # A progress bar redraws its line after each carriage return.
    lines = (line.rstrip("\r").rpartition("\r")[2] for line in output.text.split("\n"))
    return {"text": "\n".join(lines), "is_cut": output.is_cut}
