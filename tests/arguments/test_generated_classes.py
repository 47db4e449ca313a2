"""Properties of typed arguments, for generated classes and values."""

from __future__ import annotations

from dataclasses import dataclass, make_dataclass

import pydantic
import pytest

from django_pgjobs import operations
from django_pgjobs.definitions.privacy import encryption
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob, JobAttempt
from django_pgjobs.operations import Person
from django_pgjobs.testing import run_jobs
from tests.arguments.shapes import SECRET, Shape, Shapes
from tests.arguments.states import describe

SEEDS = [*range(6), *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(6, 100))]

pytestmark = [pytest.mark.django_db, pytest.mark.parametrize("seed", SEEDS)]


@pytest.fixture
def shapes(seed, settings):
    settings.PGJOBS = {"ENCRYPT": seed % 3 == 0, "ENCRYPTION_KEYS": [encryption.new_key()]}
    return Shapes(seed)


def test_each_attempt_gets_the_state_that_was_passed(shapes, annotated, seen):
    for shape in [shapes.object(3) for _ in range(4)] * 2:
        value = shape.make()
        state = describe(value)
        seen.clear()
        annotated(shape.annotation, failures=1, backoff=0).enqueue(value)
        run_jobs(raise_errors=False)
        run_jobs()

        assert describe(value) == state
        assert [describe(got) for got in seen] == [state, state]


def test_a_class_that_cannot_travel_is_reported_whatever_the_value(shapes, annotated):
    inner = shapes.object(1, pin=Shape(pydantic.SecretStr | None, lambda: None))
    outer = shapes.object(1, inner=Shape(list[inner.annotation], list))

    with pytest.raises(InvalidPayload, match=rf"{inner.annotation.__name__}\.pin"):
        annotated(outer.annotation).enqueue(outer.make())


def test_erasure_finds_a_field_and_spares_other_people(shapes, annotated):
    customers = [424242, 434343]
    shape = shapes.object(2, customer_id=Shape(int, customers.pop))
    job = annotated(shape.annotation)
    other = job.enqueue(shape.make())
    job.enqueue(shape.make())

    operations.erase(Person(arguments={"customer_id": 424242}))

    assert ActiveJob.objects.get().id == other.id


@dataclass
class Talkative:
    planted: dict
    rest: object

    def __post_init__(self):
        raise ValueError(self.planted)


def test_no_error_quotes_a_planted_secret(shapes, annotated, caplog):
    rest = shapes.any(2)
    before = make_dataclass("Before", [("planted", dict), ("rest", rest.annotation)])
    annotated(before).enqueue(before({SECRET: SECRET}, rest.make()))
    misfits = [dict[int, int], shapes.object(0).annotation]
    models = [pydantic.create_model("After", planted=(kind, ...)) for kind in misfits]
    annotated(shapes.random.choice([Talkative, *models]))
    run_jobs(raise_errors=False)

    attempt = JobAttempt.objects.values().get()
    assert "cannot be rebuilt" in attempt["error_message"]
    assert SECRET not in f"{attempt} {caplog.text}".lower()
