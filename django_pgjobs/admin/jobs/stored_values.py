"""A job's result and output for its page, which has to open even if their key is missing."""

from __future__ import annotations

from ...definitions.arguments.payloads import decode_stored
from ...definitions.arguments.typed_text import display
from ...definitions.attempts.sealing import RESULT, UNREADABLE
from ...exceptions import UndecodablePayload
from ...models import ActiveJob, CompletedJob
from ...producer.output import JobOutput, Position, output_of


def show_result(job: CompletedJob) -> str | None:
    """Return the result as text, or why it can't be read."""
    if (result := RESULT.show(job.pk, job.result)) is None:
        return None
    try:
        return display(decode_stored(result))
    except UndecodablePayload:
        return str(result)


def show_output(job: ActiveJob | CompletedJob) -> JobOutput | dict[str, str]:
    """Return the output, or a ``text`` that says why it can't be read."""
    try:
        return output_of([(job, Position())])[0]
    except UNREADABLE as error:
        return {"text": str(error)}
