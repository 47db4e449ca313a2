"""The statements for the text that handlers write.

Handlers write it with ``context.write()``. It is stored in *pieces*, which are rows that are
numbered within each attempt and never updated. A *section* is the text that was written in one
step, or between that step and the next. It is *closed* once the workflow has moved past it. The
text is *cut* where it exceeds the size limit. See docs/internals/output.md.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from ..execute import Executor, FenceToken, JobId, WorkerId, execute, fetch_rows, fetch_values
from .finishing import fence_params

#: Readers per statement. With hundreds, the estimated cost would make the server compile it.
_READERS_AT_ONCE: Final = 100


@dataclass(repr=False)
class NewPiece:
    """A piece of a handler's output to insert. See schema/tables/steps.sql for the fields."""

    id: int
    fence_token: int
    number: int
    step: int
    in_step: bool
    is_closed: bool
    is_cut: bool
    text: str
    plain_length: int | None = None
    is_discard: bool = False


@dataclass(frozen=True, slots=True)
class KeptOutput:
    """What an attempt inherits from earlier ones.

    Attributes:
        size: the number of characters, plus one if the text was cut.
        closed: the positions of the steps after which the handler's own text is already stored.
    """

    fence_token: FenceToken
    size: int
    closed: list[int]


@dataclass(frozen=True, slots=True)
class StoredPiece:
    """A piece of output for one of the readers of ``read_output``, which are numbered from 1."""

    reader: int
    claim: int
    number: int
    is_cut: bool
    text: str = field(repr=False)
    is_encrypted: bool = False
    is_discard: bool | None = None


def append_output(connection: Executor, pieces: list[NewPiece], *, worker_id: WorkerId) -> None:
    """Store the text of attempts that have their lease."""
    params = {
        "pieces": json.dumps(pieces, default=vars, ensure_ascii=False),
        "worker_id": worker_id,
    }
    execute(connection, "output/append_output", params)


def discard_output(connection: Executor, pieces: list[NewPiece], *, worker_id: WorkerId) -> None:
    """Delete the earlier rows of each piece's section."""
    params = {"pieces": json.dumps(pieces, default=vars), "worker_id": worker_id}
    execute(connection, "output/discard_output", params)


def resume_output(
    connection: Executor, attempts: Sequence[tuple[JobId, FenceToken]], *, worker_id: WorkerId
) -> list[KeptOutput]:
    """Delete the output of earlier attempts that isn't kept, and describe the rest."""
    params = fence_params(attempts, worker_id)
    return fetch_rows(connection, "output/resume_output", params, KeptOutput)


def read_output(
    connection: Executor, readers: Sequence[tuple[int, int, int | None]]
) -> list[list[StoredPiece]]:
    """Return the new pieces of output for each reader.

    A reader is a job's id, its latest claim, and the number of the last piece that the reader has
    from that claim, or None to read the whole output.
    """
    pieces_by_reader: list[list[StoredPiece]] = [[] for _ in readers]
    for start in range(0, len(readers), _READERS_AT_ONCE):
        some_readers = readers[start : start + _READERS_AT_ONCE]
        params = {
            "ids": [job_id for job_id, _, _ in some_readers],
            "claims": [claim for _, claim, _ in some_readers],
            "numbers": [last_number for _, _, last_number in some_readers],
        }
        for piece in fetch_rows(connection, "output/read_output", params, StoredPiece):
            pieces_by_reader[start + piece.reader - 1].append(piece)
    return pieces_by_reader


def search_output(
    connection: Executor,
    ids: Iterable[int],
    texts: Iterable[str],
    patterns: Iterable[str] = (),
    *,
    separators: str = "",
    characters: str = "",
    cores: Iterable[str] = (),
    rough_pattern: str = "",
) -> list[int]:
    """Return the jobs whose output has one of the texts, patterns or cores."""
    params = {
        "ids": [*ids],
        "texts": [*texts],
        "patterns": [*patterns],
        "separators": separators,
        "characters": characters,
        "cores": [*cores],
        "rough": rough_pattern,
    }
    return fetch_values(connection, "output/search_output", params)
