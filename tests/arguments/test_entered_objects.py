"""What a person types for an object or a choice arrives as it was meant."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from enum import Enum

import pytest
from django.core.management import CommandError, call_command
from django.db.models import TextChoices
from pydantic import BaseModel

from django_pgjobs.admin.jobs.clone_form import ArgumentsForm
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

Mode = TextChoices("Mode", {"DRY": "dry", "LIVE": "live"})
Rate = Enum("Rate", {"HALF": 0.5})


class Payment(BaseModel):
    amount: Decimal = Decimal(0)
    share: float = 0


@dataclass
class Charge:
    amount: Decimal = Decimal(0)
    share: float = 0


def enter(text):
    call_command("pgjobs_enqueue", "tests.one", f"value={text}")
    run_jobs()


@pytest.mark.parametrize("kind", [Payment, Charge])
@pytest.mark.parametrize("digits", ["12.10", "1234567890.12345678901234567890"])
def test_a_decimal_keeps_its_digits(annotated, seen, kind, digits):
    annotated(list[kind])
    enter(f'[{{"amount": {digits}, "share": 0.50}}]')

    assert [(str(item.amount), str(item.share)) for item in seen[0]] == [(digits, "0.5")]


@pytest.mark.parametrize("kind", [Payment, Charge])
def test_an_unknown_field_lists_the_valid_ones(annotated, kind):
    annotated(kind)
    with pytest.raises(CommandError, match="amount, share") as caught:
        enter('{"ann": 1}')

    assert "'ann'" not in str(caught.value)


@pytest.mark.parametrize(
    ("annotation", "text", "wanted"),
    [
        (Mode, "Mode.DRY", Mode.DRY),
        (str, "Mode.DRY", "Mode.DRY"),
        (list[Rate], "[0.50]", [Rate.HALF]),
    ],
)
def test_the_spellings_of_a_choice(annotated, seen, annotation, text, wanted):
    annotated(annotation)
    enter(text)

    assert seen == [wanted]


def test_the_form_accepts_its_placeholders(declare):
    @declare
    def run(mode: Mode = Mode.LIVE, rate: Rate = Rate.HALF):
        pass

    fields = ArgumentsForm(run.definition).fields
    data = {f"arg-{name}": field.widget.attrs["placeholder"] for name, field in fields.items()}

    assert not ArgumentsForm(run.definition, data=data).errors
    assert "mode" in ArgumentsForm(run.definition, data={"arg-mode": "Rate.DRY"}).errors
