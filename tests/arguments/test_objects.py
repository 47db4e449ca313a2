"""A handler gets the object that the caller passed, and input arrives as its annotated type."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from functools import cached_property
from threading import Lock
from typing import TYPE_CHECKING, Annotated, Generic, Literal, TypeVar
from uuid import UUID, uuid4

import pydantic
import pytest
from django.core.management import CommandError, call_command
from django.db.models import TextChoices

from django_pgjobs import operations
from django_pgjobs.admin.jobs.clone_form import ArgumentsForm, CloneForm
from django_pgjobs.arguments.payloads import encode_value
from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.models import ActiveJob, CronSchedule, JobAttempt
from django_pgjobs.testing import enqueued, run_jobs
from tests.admin.conftest import change_schedule, url
from tests.arguments.states import describe

if TYPE_CHECKING:
    from collections.abc import Sequence
    from http import HTTPStatus

pytestmark = pytest.mark.django_db

T = TypeVar("T")
DAY = date(2027, 1, 1)
#: What differs between the process that enqueues and the one that runs the job.
WORLD = {"today": DAY, "built": 0}

Mode = Enum("Mode", {"DRY_RUN": "dry_run", "LIVE": "live"})
Plan = TextChoices("Plan", "FREE PAID")


def model(name="Model", /, **fields):
    fields = {key: item if type(item) is tuple else (item, ...) for key, item in fields.items()}
    return pydantic.create_model(name, **fields)


@dataclass
class Charge:
    amount: Decimal


@dataclass
class Refund(Charge):
    pass


@dataclass
class Payment:
    amount: int

    def __post_init__(self):
        self.key = uuid4().hex
        self.cents = self.amount * 100
        self.pattern = re.compile("a")


@dataclass
class Window:
    start: date = field(init=False, default_factory=lambda: WORLD["today"])


@dataclass
class Mixed:
    reason: Mode | str = Mode.LIVE
    plan: Plan = Plan.FREE


@dataclass
class Postponed:
    charges: Sequence[Charge]


@dataclass
class Box(Generic[T]):
    content: T


class Cached(pydantic.BaseModel, frozen=True):
    number: int

    @cached_property
    def lock(self):
        return Lock()


CACHED = Cached(number=1)
assert CACHED.lock

ORDINARY = {
    "cached property": CACHED,
    "keys": model(a=dict[date, int], b=dict[UUID, int])(a={DAY: 1}, b={UUID(int=1): 2}),
    "free text": Mixed(reason="other"),
    "text like a member": Mixed(reason="live"),
    "member like a text": model(a=str | Plan).model_construct(a=Plan.FREE),
    "blank choice": Mixed(plan=""),
    "literal": model(a=Literal[Mode.LIVE])(a=Mode.LIVE),
    "path": model(a=(int, pydantic.Field(validation_alias=pydantic.AliasPath("b", 0))))(b=[1]),
    "json": model(a=pydantic.Json[list[int]], b=pydantic.HttpUrl)(a="[1]", b="https://a.example"),
    "parsed": model(a=Annotated[list[str], pydantic.BeforeValidator(lambda a: a.split())])(
        a="b c"
    ),
    "doubled": model(a=Annotated[int, pydantic.AfterValidator(lambda a: a * 2)])(a=1),
    "set of models": model(a=set[Cached])(a={Cached(number=1), Cached(number=2)}),
    "binary": model(a=bytes)(a=b"\xff\x00"),
    "type checking": Postponed([Charge(Decimal(1))]),
}


@pytest.mark.parametrize("value", ORDINARY.values(), ids=ORDINARY)
def test_an_ordinary_object_arrives_in_every_attempt(annotated, seen, value):
    annotated(type(value), failures=1, backoff=0).enqueue(value)
    run_jobs(raise_errors=False)
    run_jobs()

    assert describe(seen) == describe([value, value])


def test_a_generic_dataclass(annotated):
    job = annotated(Box[Mode])
    job.enqueue(Box[Mode](Mode.LIVE))

    assert enqueued(job) == [{"value": Box(Mode.LIVE)}]


def test_equal_objects_keep_the_key_of_their_data(annotated):
    job = annotated(Payment, unique_by="value")
    job.enqueue(Payment(5))
    job.enqueue(Payment(5))

    assert ActiveJob.objects.get().idempotency_key == 'value={"amount":5}'


def test_unequal_objects_with_the_same_data_are_no_duplicates(annotated, seen):
    job = annotated(Charge | Refund, unique_by="value")
    for kind in (Charge, Refund, Refund):
        job.enqueue(kind(Decimal(5)))
    run_jobs()

    assert list(map(type, seen)) == [Charge, Refund]


def test_such_an_object_can_be_the_next_run(declare, seen):
    @declare(unique_by=[])
    def book(entry: Charge | Refund):
        seen.append(type(entry))
        if type(entry) is Charge:
            book.enqueue(Refund(entry.amount))

    book.enqueue(Charge(Decimal(5)))
    run_jobs()
    assert seen == [Charge, Refund]


def test_a_job_keeps_a_derived_date(annotated, seen, monkeypatch):
    annotated(Window).enqueue(Window())
    monkeypatch.setitem(WORLD, "today", date.max)
    run_jobs()

    assert seen[0].start == DAY


def run_schedule():
    call_command("pgjobs_schedules", "mine", "--run")
    run_jobs()


def put_schedule(job, value):
    operations.put_schedule(job, name="mine", cron="@daily", arguments={"value": value})


def test_each_scheduled_run_derives_its_own_date(annotated, seen, monkeypatch):
    put_schedule(annotated(Window), Window())
    monkeypatch.setitem(WORLD, "today", date.max)
    run_schedule()

    assert seen[0].start == date.max


def test_a_changed_default(annotated, seen):
    before = model(rate=(int, 19), removed=(int, 1))
    annotated(before).enqueue(before())
    annotated(model(rate=(int, 21)))
    run_jobs()

    assert vars(seen[0]) == {"rate": 19}
    assert not seen[0].model_fields_set


@dataclass
class Ledger:
    payments: list[Payment]

    def __post_init__(self):
        self.api_key = "from-the-settings"
        self.by_amount = {payment.amount: payment for payment in self.payments}
        for payment in self.payments:
            payment.ledger = self


def test_references_and_secrets_are_left_to_the_constructor(annotated, seen):
    annotated(Ledger).enqueue(Ledger([Payment(1)]))
    assert "from-the-settings" not in str(ActiveJob.objects.get().payload)
    run_jobs()

    (ledger,) = seen
    assert ledger.by_amount[1] is ledger.payments[0]
    assert ledger.payments[0].ledger is ledger


@dataclass
class Locked(Charge):
    def __post_init__(self):
        self.lock = Lock()


@dataclass
class Unimported:
    status: HTTPStatus | None = None


@pytest.mark.parametrize(
    ("value", "name"),
    [
        (Locked(1), "value.lock"),
        (model(pin=(pydantic.SecretStr | None, None))(), "Model.pin"),
        (Unimported(), "Unimported.status"),
    ],
)
def test_what_cannot_travel_is_refused(annotated, value, name):
    job = annotated(type(value))

    with pytest.raises(InvalidPayload, match=name):
        job.enqueue(value)


def test_a_columns_text_stays_text(annotated, seen):
    annotated(Mixed).enqueue(Mixed(plan="PAID"))
    run_jobs()

    assert describe(seen[0].plan) == describe("PAID")


@dataclass
class Left:
    child: Left | Right | None

    def __post_init__(self):
        WORLD["built"] += 1


@dataclass
class Right(Left):
    side: int


def test_nested_unions_take_linear_work(annotated, monkeypatch):
    tree = None
    for _ in range(10):
        tree = Right(tree, 1)
    monkeypatch.setitem(WORLD, "built", 0)
    annotated(Left | Right).enqueue(tree)

    assert WORLD["built"] == 10


def test_the_size_is_checked_before_anything_is_built(annotated, monkeypatch):
    value = Right(None, "a" * 1_000_000)
    monkeypatch.setitem(WORLD, "built", 0)
    with pytest.raises(PayloadTooLarge):
        annotated(Right).enqueue(value)

    assert WORLD["built"] == 0


@pytest.mark.parametrize("member", [Plan.FREE, StrEnum("Tone", "A").A, IntEnum("Level", "A").A])
def test_choices(annotated, seen, member):
    job = annotated(type(member) | list[type(member)], unique_by="value")
    job.enqueue(member)
    job.enqueue([member])
    assert not job.enqueue(member.value).created
    run_jobs()

    assert describe(seen) == describe([member, [member]])


def test_code_that_passes_or_wants_plain_data_gets_it(annotated, seen):
    for annotation, value in [(str, Plan.FREE), (Plan, "FREE"), (Charge, {"amount": 1})]:
        annotated(annotation).enqueue(value)
        run_jobs()

    assert describe(seen) == describe(["FREE", "FREE", {"amount": 1}])


@pytest.mark.parametrize("source", ["command", "form", "schedule", "schedule form", "upcast"])
@pytest.mark.parametrize(
    ("annotation", "data", "wanted"),
    [
        (Mode, "dry_run", Mode.DRY_RUN),
        (list[Charge], [{"amount": "15"}], [Charge(Decimal(15))]),
        (Charge | dict, {"amount": "15"}, {"amount": "15"}),
    ],
)
def test_input(annotated, seen, request, *, source, annotation, data, wanted):
    job = annotated(annotation)
    text = data if isinstance(data, str) else json.dumps(data)
    if source == "command":
        call_command("pgjobs_enqueue", "tests.one", f"value={text}")
    elif source == "form":
        form = ArgumentsForm(job.definition, data={"arg-value": text})
        assert not form.errors
        job.enqueue(**form.cleaned_data["arguments"])
    elif source == "schedule":
        put_schedule(job, data)
        run_schedule()
    elif source == "schedule form":
        put_schedule(job, None)
        client = request.getfixturevalue("admin_client")
        change_schedule(client, CronSchedule.objects.get(), payload=json.dumps({"value": data}))
        run_schedule()
    else:
        job.enqueue(1)
        annotated(annotation, payload_version=2, upcast=lambda arguments, _: {"value": data})
    run_jobs()

    assert describe(seen) == describe([wanted])


def test_a_schedule_that_was_stored_as_plain_data(annotated, seen):
    put_schedule(annotated(str), "dry_run")
    annotated(Mode)
    run_schedule()

    assert seen == [Mode.DRY_RUN]


@pytest.mark.parametrize(
    ("annotation", "text", "message"),
    [
        (Charge, '{"amount": "n/a"}', "n/a"),
        (Charge, "{}", "Charge.amount"),
        (Cached, '{"number": 1, "numbre": 2}', "no field"),
        (Cached, '{"$typed": {"$noted": [{}, {"@snapshot": 1}]}}', "number"),
    ],
)
def test_bad_input_is_refused(annotated, annotation, text, message):
    annotated(annotation)
    with pytest.raises(CommandError, match=message):
        call_command("pgjobs_enqueue", "tests.one", f"value={text}")


def test_upcast_keeps_own_state_and_derives_the_rest(annotated, seen):
    def upcast(arguments, version):
        arguments["value"]["amount"] += 1
        return arguments

    payment = Payment(1)
    annotated(Payment).enqueue(payment)
    annotated(Payment, payload_version=2, upcast=upcast)
    run_jobs()

    assert [(got.key, got.cents) for got in seen] == [(payment.key, 200)]


@pytest.mark.parametrize("value", [[Payment(1), Payment(2)], [Charge(1), Refund(2)]])
def test_upcast_never_gives_state_to_the_wrong_object(annotated, seen, value):
    annotation = list[type(value[0]) | type(value[1])]
    annotated(annotation).enqueue(value)
    annotated(annotation, payload_version=2, upcast=lambda old, _: {"value": old["value"][::-1]})
    run_jobs(raise_errors=False)

    assert not seen
    assert "return the object itself" in JobAttempt.objects.get().error_message


def test_the_admin_finds_an_object_with_notes_and_masks_them(annotated, admin_client, settings):
    # Otherwise the password would get the object encrypted.
    settings.PGJOBS = {"SECRETS": "allow"}
    payment = Payment(7654321)
    payment.password = "canary"
    job = annotated(Payment).enqueue(payment)

    found = admin_client.get(url("activejob"), {"q": "value.amount=7654321"}, follow=True).text
    page = url("activejob", "change", job.id)
    assert page in found
    assert "canary" not in found + admin_client.get(page).text


def test_date_keys_can_be_shown_and_cloned(annotated, admin_client, capsys):
    value = ORDINARY["keys"]
    job = annotated(type(value)).enqueue(value)
    call_command("pgjobs_show", job.id)
    row = ActiveJob.objects.get()
    text = CloneForm(row).fields["value"].initial
    form = CloneForm(row, {"arg-value": text.replace("2027", "2028")})
    assert not form.errors
    operations.clone(job.id, arguments=form.cleaned_data["arguments"])

    assert "2027-01-01" in capsys.readouterr().out
    for page in (url("activejob"), url("activejob", "change", job.id)):
        assert admin_client.get(page, follow=True).status_code == 200
    assert enqueued("tests.one")[1]["value"].a == {date(2028, 1, 1): 1}


def refuse(value):
    raise ValueError(value)


@pytest.mark.parametrize(
    "kind", [dict[str, int], Annotated[dict, pydantic.AfterValidator(refuse)], model()]
)
def test_a_rebuild_error_has_no_keys_and_no_validators_message(annotated, kind):
    before = model(salaries=dict)
    annotated(before).enqueue(before(salaries={"canary": "a"}))
    annotated(model(salaries=kind))
    run_jobs(raise_errors=False)

    message = JobAttempt.objects.get().error_message
    assert re.search("salaries|Model", message)
    assert "canary" not in message


@pytest.mark.parametrize(("value", "advice"), [(Mixed(), "asdict"), (CACHED, "model_dump")])
def test_the_error_says_what_helps_without_an_annotation(value, advice):
    with pytest.raises(InvalidPayload, match=advice):
        encode_value(value, "data")
