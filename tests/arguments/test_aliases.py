"""Arguments that are annotated with the alias of a type statement."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import TypeVar

import pytest
from typing_extensions import TypeAliasType

from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

T = TypeVar("T")
K = TypeVar("K")
Many = TypeAliasType("Many", list[T], type_params=(T,))
Same = TypeAliasType("Same", T, type_params=(T,))
Indexed = TypeAliasType("Indexed", dict[K, T], type_params=(T, K))


@dataclass
class Line:
    amount: int


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Many[Line], [Line(1)]),
        (Same[Line], Line(1)),
        (Indexed[Line, str], {"a": Line(1)}),
        (Many[Line], [{"amount": 1}]),
        (Many[int], [1]),
    ],
    ids=["list", "bare", "reordered", "dicts", "plain"],
)
def test_the_value_of_a_generic_alias_arrives_as_it_was_passed(annotated, seen, annotation, value):
    annotated(annotation).enqueue(value)
    run_jobs()

    assert seen == [value]


def test_the_objects_of_a_generic_alias_are_rebuilt_after_an_upcast(annotated, seen):
    def upcast(arguments, version):
        return {"value": [*arguments["value"], {"amount": 2}]}

    annotated(Many[Line]).enqueue([Line(1)])
    annotated(Many[Line], payload_version=2, upcast=upcast)
    run_jobs()

    assert seen == [[Line(1), Line(2)]]


@pytest.mark.skipif(sys.version_info < (3, 12), reason="The type statement needs Python 3.12.")
@pytest.mark.parametrize("item", [1, Line(1)])
def test_an_alias_may_use_a_name_that_is_imported_for_type_checking(annotated, seen, item):
    names = {}
    exec("type Items[T] = Sequence[T]", names)  # noqa: S102
    annotation = names["Items"][type(item)]

    annotated(annotation).enqueue([item])
    annotated(annotation, payload_version=2, upcast=lambda arguments, version: arguments)
    run_jobs()

    assert seen == [[item]]
