"""Stored results after a deploy has changed their classes, and what reading them costs."""

from __future__ import annotations

import pickle
from dataclasses import InitVar, dataclass, field, make_dataclass
from typing import Literal
from uuid import uuid4

import pydantic
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection
from typing_extensions import TypeAliasType, TypedDict

from django_pgjobs import aget_job, aget_jobs, get_job, get_jobs
from django_pgjobs.arguments.payloads import MAX_RESULT_BYTES
from django_pgjobs.exceptions import InvalidPayload, ResultNotStored
from django_pgjobs.models import CompletedJob
from tests.handler.returned import DATA, LINE, Line, Plan, Size, finished, returning

# pydantic 2.4 looks here for the names in the annotations of Line.
__all__ = ["Size", "returning"]

pytestmark = pytest.mark.django_db


def record(name, /, **fields):
    """Make a dataclass. A field is an annotation, or a tuple of that and a default."""
    parts = ((key, *one) if type(one) is tuple else (key, one) for key, one in fields.items())
    return make_dataclass(name, parts, namespace={"__module__": __name__}, slots=True)


def model(name, /, **fields):
    declared = {key: one if type(one) is tuple else (one, ...) for key, one in fields.items()}
    return pydantic.create_model(name, __module__=__name__, **declared)


def validated_record(name, /, **fields):
    return pydantic.dataclasses.dataclass(record(name, **fields))


def alone(kind, value):
    return kind, value


def in_list(kind, value):
    return list[kind] | None, [value]


def in_alias(kind, value):
    return TypeAliasType("Outcome", kind | Line), value


def in_typed_dict(kind, value):
    return TypedDict("Report", {"last": kind}), {"last": value}


def in_model(kind, value):
    page = model("Page", items=dict[str, kind])
    return page, page(items={"a": value})


def in_union(kind, value):
    return record("Done") | kind, value


every_kind = pytest.mark.parametrize("make", [record, model, validated_record])
every_place = pytest.mark.parametrize(
    "place", [alone, in_list, in_alias, in_typed_dict, in_model, in_union]
)


@pytest.mark.parametrize("place", [in_alias, in_typed_dict])
def test_an_alias_or_a_typed_dict_keeps_the_class(returning, place):
    annotation, value = place(Line, LINE)

    assert finished(returning(annotation, value)).result == value


@pytest.mark.parametrize("place", [in_alias, in_typed_dict])
def test_a_dict_stays_one_behind_an_alias_or_a_typed_dict(returning, place):
    annotation, value = place(Line, DATA)

    assert finished(returning(annotation, value)).result == value


def test_a_choice_behind_an_alias_is_a_member(returning):
    assert finished(returning(TypeAliasType("Tier", Plan), Plan.FREE)).result is Plan.FREE


@every_kind
@every_place
def test_a_removed_field_is_ignored(returning, make, place):
    old = make("Export", url=str, rows=Line, note=(str, ""))
    job = finished(returning(*place(old, old(url="/a", rows=LINE))))
    new = make("Export", url=str, note=(str, ""))
    annotation, expected = place(new, new(url="/a"))
    returning(annotation)

    assert repr(job.result) == repr(expected)


@every_kind
@every_place
def test_a_renamed_field_does_not_take_its_default(returning, make, place):
    old = make("Refund", euros=(int, 0))
    job = finished(returning(*place(old, old(euros=5))))
    new = make("Refund", cents=(int, 0))
    returning(place(new, new())[0])

    with pytest.raises(ResultNotStored, match="no longer fits"):
        _ = job.result


@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_model_with_extras_notices_a_rename(returning, is_renamed):
    class Open(pydantic.BaseModel, extra="allow"): ...

    old = pydantic.create_model("Refund", __base__=Open, euros=(int, 0))
    job = finished(returning(old, old(euros=5, other=1)))
    kept = {} if is_renamed else {"euros": (int, 0)}
    returning(pydantic.create_model("Refund", __base__=Open, cents=(int, 0), **kept))

    if is_renamed:
        with pytest.raises(ResultNotStored):
            _ = job.result
    else:
        assert job.result.model_dump() == {"euros": 5, "cents": 0, "other": 1}


@every_kind
def test_an_added_field_takes_its_default(returning, make):
    old = make("Export", url=str, note=(str, ""))
    job = finished(returning(old, old(url="/a")))
    new = make("Export", url=str, note=(str, ""), pages=(int, 1))
    returning(new)

    assert job.result == new(url="/a")


@pytest.mark.parametrize("make", [record, model])
@every_place
def test_an_argument_does_not_survive_a_removed_field(declare, make, place):
    def handler(export): ...

    def deployed(export): ...

    old = make("Export", url=str, rows=int)
    new = make("Export", url=str)
    handler.__annotations__["export"], value = place(old, old(url="/a", rows=1))
    deployed.__annotations__["export"], _ = place(new, new(url="/a"))
    stored = declare(handler).definition.storable({"export": value})

    with pytest.raises(InvalidPayload, match="no field"):
        declare(deployed).definition.rebuild_arguments(stored)


def test_the_error_has_the_data_but_does_not_quote_it(returning, declare):
    job = finished(returning(Line, LINE))
    returning(record("Line", size=str, email=(str, "")))
    readers = [job]

    @declare
    def read(context):
        readers.extend(pickle.loads(pickle.dumps(context.parents)))  # noqa: S301

    finished(read.using(after=job))

    assert len(readers) == 2
    for reader in readers:
        with pytest.raises(ResultNotStored) as raised:
            _ = reader.result
        assert raised.value.data == DATA
        assert LINE.name not in str(raised.value)


@every_kind
def test_an_old_process_does_not_take_a_new_member_for_a_smaller_one(returning, make):
    paid = make("Paid", order=int)
    refunded = make("Refunded", order=int, reason=str)
    job = finished(returning(list[refunded | paid], [paid(order=1), refunded(order=2, reason="")]))
    returning(list[paid])

    with pytest.raises(ResultNotStored):
        _ = job.result


@pytest.mark.parametrize("make", [record, model])
def test_a_union_does_not_guess_the_class_of_a_result_without_notes(returning, make):
    old = make("Failed", reason=str)
    job = finished(returning(old, old(reason="expired")))
    returning(make("Done") | make("Failed", cause=str))

    with pytest.raises(ResultNotStored):
        _ = job.result


@pytest.mark.parametrize("make", [record, model])
@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("has_notes", [True, False])
def test_the_error_of_a_union_names_the_class_that_changed(returning, make, is_first, has_notes):
    empty = make("Empty")
    old = make("Export", url=str, rows=int)
    job = finished(returning(old | empty if has_notes else old, old(url="/a", rows=1)))
    new = make("Export", rows=int, link=(str, ""))
    returning(new | empty if is_first else empty | new)

    with pytest.raises(ResultNotStored, match="Export has no field"):
        _ = job.result


def test_a_member_that_has_shrunk_does_not_capture_the_next_one(returning):
    declined = record("Declined", order=int)
    job = finished(returning(record("Paid", order=int, cents=int) | declined, declined(1)))
    returning(record("Paid", order=int) | declined)

    assert job.result == declined(1)


def receipt(make, owner, **fields):
    kind = make("Receipt", **fields)
    kind.__qualname__ = f"{owner}.Receipt"
    return kind


@every_kind
def test_a_member_is_not_taken_for_a_smaller_one_with_the_same_name(returning, make):
    cash = receipt(make, "Cash", order=int)
    bank = receipt(make, "Bank", order=int, iban=str)
    value = bank(order=1, iban="DE02")

    assert finished(returning(cash | bank, value)).result == value


@every_kind
def test_a_member_can_lose_a_field_that_one_with_the_same_name_keeps(returning, make):
    bank = receipt(make, "Bank", iban=str, note=str)
    old = receipt(make, "Card", brand=str, note=str)
    job = finished(returning(bank | old, old(brand="visa", note="")))
    new = receipt(make, "Card", brand=str)
    returning(bank | new)

    assert job.result == new(brand="visa")


@pytest.mark.parametrize("make", [record, model])
def test_a_renamed_member_is_not_taken_for_the_next_one(returning, make):
    old = make("Sent", order=int)
    failed = make("Failed", order=int, reason=(str, ""))
    failure = failed(order=2, reason="expired")
    job = finished(returning(list[old | failed], [old(order=1), failure]))
    new = make("Delivered", order=int)
    returning(list[new | failed])

    assert job.result == [new(order=1), failure]


@pytest.mark.parametrize("removed", [{}, {"note": (str, "")}])
@pytest.mark.parametrize("alias", ["rows", "lines"])
def test_a_pydantic_dataclass_reads_a_renamed_field_only_by_its_alias(returning, alias, removed):
    old = validated_record("Export", rows=int, **removed)
    job = finished(returning(old, old(rows=5)))

    @pydantic.dataclasses.dataclass
    class Export:
        count: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("count", alias))

    returning(Export)

    if alias == "rows":
        assert job.result.count == 5
    else:
        with pytest.raises(ResultNotStored):
            _ = job.result


@pytest.mark.parametrize("added", [{}, {"note": (str, "")}], ids=["removed", "renamed"])
def test_a_pydantic_dataclass_without_notes_can_lose_a_field_in_a_union(returning, added):
    old = validated_record("Paid", order=int, cents=int, memo=str)
    job = finished(returning(old, old(order=1, cents=5, memo="x")))
    new = validated_record("Paid", order=int, cents=int, **added)
    returning(validated_record("Declined", order=int) | new)

    if added:
        with pytest.raises(ResultNotStored):
            _ = job.result
    else:
        assert job.result == new(order=1, cents=5)


def test_a_tagged_union_in_a_model_survives_a_removed_field(returning):
    paid = model("Paid", kind=Literal["paid"])
    old = model("Declined", kind=Literal["declined"], code=int)
    reply = model("Reply", outcome=paid | old)
    job = finished(returning(reply, reply(outcome=old(kind="declined", code=1))))
    new = model("Declined", kind=Literal["declined"])
    returning(model("Reply", outcome=paid | new))

    assert job.result.outcome == new(kind="declined")


@dataclass
class Keyed:
    key: str = field(init=False, default_factory=lambda: uuid4().hex)


def test_the_hidden_state_of_a_removed_field_is_ignored_too(returning):
    old = record("Export", kept=Keyed, gone=Keyed, plan=Plan)
    value = old(Keyed(), Keyed(), "free")
    job = finished(returning(old, value))
    new = record("Export", kept=Keyed)
    returning(new)

    assert job.result == new(value.kept)


def test_a_constructor_that_takes_a_former_field_still_gets_it(returning):
    old = record("Refund", euros=int)
    job = finished(returning(old, old(5)))

    @dataclass
    class Refund:
        euros: InitVar[int] = 0

        def __post_init__(self, euros):
            self.cents = euros * 100

    returning(Refund)

    assert job.result.cents == 500


@pytest.mark.parametrize(("room", "has_note"), [(0, False), (200, True)])
def test_the_note_gives_way_to_a_result_at_the_size_limit(returning, room, has_note):
    export = record("Export", url=str)
    value = export(url="a" * (MAX_RESULT_BYTES - room - len('{"$typed":{"url":""}}')))

    assert finished(returning(export | record("Refusal", code=int), value)).result == value
    assert ("@fields" in str(CompletedJob.objects.get().result)) is has_note


@dataclass
class Counted:
    number: int

    def __post_init__(self):
        self.validate()

    def validate(self): ...


@pytest.fixture
def built(monkeypatch):
    """The objects that were constructed. Their validator queries."""
    objects = []

    def validate(self):
        objects.append(self)
        connection.ensure_connection()

    monkeypatch.setattr(Counted, "validate", validate)
    return objects


def test_a_result_that_is_too_large_is_not_rebuilt(returning, built):
    job = finished(returning(list[Counted], [Counted(10**3000)] * 400))

    with pytest.raises(ResultNotStored, match="a result may take"):
        _ = job.result
    assert len(built) == 1


def test_only_the_first_read_of_a_result_rebuilds_it(returning, built):
    job = finished(returning(Counted, Counted(1)))
    built.clear()

    handles = [job, get_job(job.id), get_jobs([job.id])[job.id]]
    assert [handle.status for handle in handles] == ["completed"] * 3
    assert built == []
    assert job.result is job.result is built[0]
    assert len(built) == 1


@pytest.mark.parametrize("way", ["aget_job", "aget_jobs", "arefresh", "async_wait", "afind"])
def test_async_methods_rebuild_the_result_in_advance(returning, built, way):
    declared = returning(Counted, Counted(1), unique_for="1h")
    job = finished(declared)
    built.clear()

    async def read():
        if way == "aget_job":
            await aget_job(job.id)
        elif way == "aget_jobs":
            await aget_jobs([job.id])
        elif way == "arefresh":
            await job.arefresh()
        elif way == "async_wait":
            await job.async_wait(1)
        else:
            await declared.afind()

    async_to_sync(read)()

    assert len(built) == 1


def test_async_code_can_read_a_handle_from_a_sync_function(returning, built):
    job = finished(returning(Counted, Counted(1)))

    async def read():
        return (await sync_to_async(get_job)(job.id)).result

    assert async_to_sync(read)() == Counted(1)
