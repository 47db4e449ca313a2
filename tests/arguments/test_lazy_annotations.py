"""Since Python 3.14, an annotation may use a name that only type checkers import."""

from __future__ import annotations

import sys

import pytest

from django_pgjobs.arguments.typed_text import read_argument

pytestmark = pytest.mark.skipif(sys.version_info < (3, 14), reason="needs lazy annotations")

SOURCE = """
from dataclasses import dataclass

def receipt(ctx: JobContext, order: uuid.UUID | None, lines: list[Line], code: str) -> Receipt: ...

def together(jobs: list[ChunkedJob]): ...

@dataclass
class Schema:
    order: UUID
"""


@pytest.fixture
def module():
    names = {"__name__": __name__}
    exec(compile(SOURCE, __file__, "exec", dont_inherit=True), names)  # noqa: S102
    return names


def test_a_handler_keeps_its_context_and_its_known_types(declare, module):
    definition = declare(name="receipt")(module["receipt"]).definition

    assert list(definition.signature.parameters) == ["order", "lines", "code"]
    assert read_argument(definition.function, "code", "7") == "7"
    assert read_argument(definition.function, "order", "7") == 7
    assert read_argument(definition.function, "lines", "[7]") == [7]


def test_a_chunk_takes_its_arguments_from_its_schema(declare, module):
    job = declare(name="together", chunk=2, schema=module["Schema"])(module["together"])

    assert list(job.definition.signature.parameters) == ["order"]
