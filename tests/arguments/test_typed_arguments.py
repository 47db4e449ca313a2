"""Pydantic models, dataclasses and enum members as arguments, wherever they can travel."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from enum import Enum, StrEnum
from io import StringIO
from ipaddress import IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest
from django.core.management import CommandError, call_command
from django.db.models import TextChoices

from django_pgjobs import JobContext, Limit, operations, schedule
from django_pgjobs.admin.jobs.clone_form import CloneForm
from django_pgjobs.checks import check_schemas
from django_pgjobs.definitions.privacy import encryption
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidPayload
from django_pgjobs.models import ActiveJob, CronSchedule, JobAttempt
from django_pgjobs.operations import Person
from django_pgjobs.operations.schedules.declared_schedules import compare, synchronize
from django_pgjobs.testing import assert_enqueued, assert_not_enqueued, enqueued, run_jobs
from tests.admin.conftest import change_schedule, url

if TYPE_CHECKING:
    from http import HTTPStatus as Unimported

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


class Size(Enum):
    SMALL = "small"
    LARGE = "large"


class Tone(StrEnum):
    WARM = "warm"


class Plan(TextChoices):
    FREE = "free"


@dataclass
class Line:
    name: str
    size: Size = Size.SMALL
    parts: list[Line] = field(default_factory=list)


@dataclass
class Gift(Line):
    pass


class Order(pydantic.BaseModel, strict=True):
    id: UUID = pydantic.Field(default_factory=uuid4)
    unit_price: Decimal = pydantic.Field(alias="unitPrice", serialization_alias="price")
    sizes: dict[str, Size] = {}
    at: datetime | None = None
    note: str | None = None


class Login(pydantic.BaseModel):
    password: Any


class Options(pydantic.BaseModel):
    login: Login


LINE = Line("Chloë", Size.LARGE, [Line("lid")])
AT = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
ORDER = Order(unitPrice=Decimal("1.50"), sizes={"a": Size.LARGE}, at=AT)
ALL = {"order": ORDER, "lines": [LINE], "size": Size.LARGE, "by_name": {"a": LINE}}


@pytest.fixture
def take(declare, seen):
    @declare(name="tests.take")
    def take(
        order: Order | None = None,
        lines: list[Line] | None = None,
        size: Size = Size.SMALL,
        by_name: dict[str, Line] | None = None,
    ):
        seen.append({"order": order, "lines": lines, "size": size, "by_name": by_name})

    return take


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def storage(request, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [encryption.new_key()], "ENCRYPT": request.param}


def test_the_handler_and_the_test_helpers_get_the_objects(take, seen, storage):
    take.enqueue(**ALL)

    assert enqueued(take) == [ALL]
    assert_enqueued(take, ORDER, size=Size.LARGE)
    assert_not_enqueued(take, size=Size.SMALL)
    assert [run.arguments for run in run_jobs()] == [ALL]
    assert repr(seen) == repr([ALL])
    assert "note" not in seen[0]["order"].model_fields_set


@pytest.mark.parametrize(
    ("annotation", "given", "received"),
    [
        (Order, {"unitPrice": 1}, {"unitPrice": 1}),
        (list[Line], [{"name": "a"}], [{"name": "a"}]),
        (Line, {"$typed": {"name": "a"}}, {"$typed": {"name": "a"}}),
        (Size, "large", "large"),
        (Size, 7, 7),
        (Tone, "warm", "warm"),
        (Plan, "free", "free"),
        ("Unimported", {"name": "a"}, {"name": "a"}),
    ],
)
def test_a_plain_value_is_never_converted(annotated, seen, annotation, given, received):
    annotated(annotation).enqueue(given)

    assert list(ActiveJob.objects.get().payload) == ["value"]
    run_jobs()
    assert repr(seen) == repr([received])


class Endpoint(pydantic.BaseModel):
    urls: list[pydantic.HttpUrl]
    address: IPv4Address | None = None
    path: Path | None = None


Sizes = pydantic.RootModel[list[Size]]


@pytest.mark.parametrize(
    ("annotation", "given"),
    [
        (Endpoint, Endpoint(urls=["https://example.com/a?b=1"], address="192.0.2.1", path="a/b")),
        (Sizes, Sizes([Size.LARGE])),
        (list[Order | Line | Size], [LINE, Size.LARGE, ORDER]),
        (tuple[Line, int, Size], (LINE, 1, Size.LARGE)),
        (tuple[Size, ...], (Size.SMALL, Size.LARGE, Size.SMALL)),
    ],
)
def test_pydantic_types_unions_and_tuples_arrive_equal(annotated, seen, annotation, given):
    annotated(annotation).enqueue(given)
    run_jobs()

    assert seen == [given]


class Patch(pydantic.BaseModel):
    name: str | None = None
    is_active: bool = True
    mode: Literal["a", "b"] = "a"
    labels: list[str] = pydantic.Field(default_factory=list)
    parts: list[Patch] = []


class Card(pydantic.BaseModel):
    kind: Literal["card"] = "card"


class Cash(pydantic.BaseModel):
    kind: Literal["cash"] = "cash"


def test_unset_fields_stay_unset(annotated, seen):
    annotated(Patch).enqueue(Patch(name="a", parts=[Patch(is_active=True)]))
    run_jobs()

    assert seen[0].model_dump(exclude_unset=True) == {"name": "a", "parts": [{"is_active": True}]}


def test_a_default_is_stored_if_it_was_changed_in_place_or_names_the_class(annotated, seen):
    patch = Patch()
    patch.labels.append("a")
    patch.parts.append(Patch())
    annotated(list[Card | Cash | Patch]).enqueue([Cash(), patch])
    run_jobs()

    assert seen == [[Cash(), patch]]


@pytest.mark.parametrize("stored", [{"title": "a"}, {"parts": [{}, {"title": "a"}]}])
def test_the_value_of_a_renamed_field_is_not_dropped(annotated, seen, stored):
    annotated(Patch).enqueue(Patch())
    ActiveJob.objects.update(payload={"value": {"$typed": stored}})
    (run,) = run_jobs(raise_errors=False)

    assert (seen, run.outcome) == ([], "released")
    assert "Patch has no field" in JobAttempt.objects.get().error_message


def cyclic():
    line = Line("a")
    line.parts.append(line)
    return line


@pytest.mark.parametrize(
    ("annotation", "given", "message"),
    [
        (Any, LINE, "needs an annotation"),
        ("Unimported", Size.LARGE, "imported at run time"),
        (Line, Gift("a"), "would not arrive equal"),
        (Line, cyclic(), "refers to itself"),
        (Line, Size.LARGE, "not a valid Line"),
        (Login, Login(password=pydantic.SecretStr("a")), r"value\['password'\] is a SecretStr"),
    ],
)
def test_what_would_not_survive_is_refused(annotated, annotation, given, message):
    with pytest.raises(InvalidPayload, match=message):
        annotated(annotation).enqueue(given)


@pytest.mark.parametrize("annotation", [Order, Line, Tone, "Unimported"])
def test_data_that_no_longer_fits_waits_like_a_renamed_argument(annotated, seen, annotation):
    annotated(Login).enqueue(Login(password="canary"))
    annotated(annotation)
    run_jobs(raise_errors=False)

    row = ActiveJob.objects.get()
    attempt = JobAttempt.objects.get(job_id=row.id)
    assert (seen, row.attempt, attempt.outcome) == ([], 0, "released")
    assert attempt.error_class.endswith("InvalidPayload")
    assert "value" in attempt.error_message
    assert "canary" not in attempt.error_message


def test_upcast_gets_data_and_may_rename_it(annotated, declare, seen):
    def upcast(arguments, version):
        return {"line": {"name": arguments["value"]["password"]}, "size": Size.LARGE}

    annotated(Login).enqueue(Login(password="a"))
    del registry._definitions["tests.one"]

    @declare(name="tests.one", payload_version=2, upcast=upcast)
    def renamed(line: Line, size: Size):
        seen.append((line, size))

    run_jobs()
    assert seen == [(Line("a"), Size.LARGE)]


def test_keys_are_those_of_the_data(declare):
    @declare(unique_by=["line", "size"], limits=[Limit("sizes", concurrency=1, by="size")])
    def unique(line: Line, size: Size = Size.SMALL): ...

    job = unique.enqueue(LINE)

    assert unique.enqueue(LINE, Size.SMALL).id == unique.enqueue(LINE, "small").id == job.id
    assert unique.find(line=LINE, size=Size.SMALL).id == job.id
    assert unique.enqueue(LINE, Size.LARGE).created
    assert len(run_jobs()) == 2


def test_a_unique_job_enqueues_its_next_run_with_another_object(declare, seen):
    @declare(unique_by=[])
    def again(size: Size):
        seen.append(size)
        again.enqueue(Size.LARGE)

    again.enqueue(Size.SMALL)
    run_jobs()
    assert seen == [Size.SMALL, Size.LARGE]


def test_a_hook_rebuilds_by_its_own_annotations(declare, seen, storage):
    @declare
    def hook(line: Line, size):
        seen.append((line, size))

    @declare(on_failure=hook, max_attempts=1)
    def fail(line: Line, size: Size, other: int):
        raise ConnectionError

    fail.enqueue(LINE, Size.LARGE, 1)
    run_jobs(raise_errors=False)

    assert seen == [(LINE, "large")]


def test_a_chunk_uses_its_schema_and_a_misfit_waits_alone(declare, seen):
    @declare(chunk=5, schema=Line)
    def together(jobs):
        seen.extend(one.arguments["size"] for one in jobs)

    together.enqueue(name="a", size=Size.LARGE)
    bad = together.enqueue(name="b")
    ActiveJob.objects.filter(pk=bad.id).update(payload={"name": "b", "size": {"$typed": "no"}})
    run_jobs(raise_errors=False)

    assert seen == [Size.LARGE]
    assert ActiveJob.objects.get().attempt == 0


def test_an_async_child_of_a_workflow(declare, seen):
    @declare
    async def child(line: Line):
        seen.append(line)

    @declare
    def parent(context: JobContext, line: Line):
        context.step("child", lambda: child.enqueue(line).id)

    parent.enqueue(LINE)
    run_jobs()
    assert seen == [LINE]


def test_schedules(take, storage, admin_client):
    arguments = ALL | {"order": ORDER.model_copy(update={"id": UUID(int=7)})}
    schedule(take, cron="@daily", arguments=arguments)
    synchronize(registry)
    assert not compare(registry).changed
    operations.put_schedule(take, name="mine", cron="@daily", arguments=arguments)
    change_schedule(admin_client, CronSchedule.objects.get(name="mine"), priority=3)
    for name in ("tests.take", "mine"):
        call_command("pgjobs_schedules", name, "--run")

    assert enqueued(take) == [arguments, arguments]


def test_clones(take, storage):
    job = take.enqueue(**ALL)
    row = ActiveJob.objects.get()
    data = {f"arg-{name}": one.initial for name, one in CloneForm(row).fields.items()}
    edits = {"arg-size": "small", "arg-lines": '[{"name": "b"}]'}
    form = CloneForm(row, data | edits)
    assert not form.errors
    operations.clone(job.id)
    operations.clone(job.id, arguments=form.cleaned_data["arguments"])

    assert enqueued(take) == [ALL, ALL, ALL | {"size": Size.SMALL, "lines": [Line("b")]}]
    assert "unitPrice" in str(CloneForm(row, data | {"arg-order": "{}"}).errors)


def test_the_command_builds_an_object_with_or_without_the_tag(take):
    call_command("pgjobs_enqueue", "tests.take", "size=large")
    call_command("pgjobs_enqueue", "tests.take", 'size={"$typed": "large"}')
    call_command("pgjobs_enqueue", "tests.take", '{"lines": {"$typed": [{"name": "a"}]}}')
    with pytest.raises(CommandError, match="not a valid Size"):
        call_command("pgjobs_enqueue", "tests.take", '{"size": {"$typed": "huge"}}')

    assert enqueued(take) == [{"size": Size.LARGE}, {"size": Size.LARGE}, {"lines": [Line("a")]}]


def test_the_admin_finds_and_shows_the_data(annotated, admin_client):
    one = annotated(Line)
    job, _, _ = (one.enqueue(line) for line in (LINE, LINE, Line("other")))

    page = admin_client.get(url("activejob"), {"q": "value.size=large"}, follow=True).text
    assert "Chloë" in page
    assert "&#x27;other&#x27;" not in page
    page = admin_client.get(url("activejob", "change", job.id)).text
    assert "Chloë" in page
    # Such code would pass a dict.
    assert "import enqueue" not in page


def test_secrets_are_detected_and_masked(annotated, settings, admin_client):
    one, login = annotated(Login), Login(password="canary")
    settings.PGJOBS = {"SECRETS": "refuse"}
    with pytest.raises(InvalidPayload, match="password"):
        one.enqueue(login)

    settings.PGJOBS = {"SECRETS": "allow"}
    job, out = one.enqueue(login), StringIO()
    call_command("pgjobs_show", job.id, stdout=out)
    assert "password" in out.getvalue()
    assert "canary" not in out.getvalue()
    for page in (url("activejob"), url("activejob", "change", job.id)):
        assert "canary" not in admin_client.get(page, follow=True).text


def test_erasure(take, storage):
    take.enqueue(lines=[LINE])
    take.enqueue(size=Size.LARGE)
    take.enqueue(size=Size.SMALL)

    operations.erase(Person(text="Chloë"))
    operations.erase(Person(arguments={"size": "large"}))

    assert enqueued(take) == [{"size": Size.SMALL}]


def test_a_check_names_the_parameter_that_a_schema_makes_a_dict(declare, seen):
    @declare(name="tests.untrue", schema=Options)
    def untrue(login: Login | None):
        seen.append(login)

    @declare(schema=Options)
    def true(login: dict[str, str]): ...

    @declare(schema=Line)
    def kept(name: str, size: Size, parts: list[Line], other: Unimported | None = None):
        seen.append(parts)

    untrue.enqueue(Login(password=""))
    kept.enqueue("a", Size.LARGE, [LINE])
    run_jobs()

    assert seen == [{"password": ""}, [LINE]]
    (warning,) = check_schemas()
    assert warning.id == "pgjobs.W014"
    assert "tests.untrue" in warning.msg
    assert "'login'" in warning.msg


def test_people_do_not_see_the_guard(declare, admin_client):
    @declare()
    def take(size: Size): ...

    job, out = take.enqueue(Size.LARGE), StringIO()
    call_command("pgjobs_show", job.id, stdout=out)
    export = admin_client.get(url("activejob"), {"csv": "1"}).getvalue().decode()

    for text in (out.getvalue(), export):
        assert "large" in text
        assert "$pgjobs" not in text


@dataclass
class Square:
    side: int
    area: int = field(init=False)

    def __post_init__(self):
        self.area = self.side**2


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Square, Square(3)),
        (dict[Size, int], {Size.LARGE: 1}),
        (list[Size | None], [Size.LARGE, None]),
        (tuple[set[Size], frozenset[Size]], ({Size.LARGE}, frozenset({Size.SMALL}))),
    ],
    ids=["computed field", "enum key", "optional item", "sets"],
)
def test_every_part_of_a_value_is_rebuilt(annotated, seen, annotation, value):
    annotated(annotation).enqueue(value)

    run_jobs()

    assert seen == [value]
