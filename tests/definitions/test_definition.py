"""What can be a handler, and how its arguments are bound."""

from __future__ import annotations

import dataclasses
import functools
import re
from datetime import timedelta

import pydantic
import pytest

import django_pgjobs
from django_pgjobs import JobContext
from django_pgjobs.arguments.codec import Typed
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.exceptions import InvalidHandler, InvalidPayload

pytestmark = pytest.mark.quick


def handler(left, right=2):
    pass


def define(function=handler, **options):
    return JobDefinition(**{"name": "x", "function": function, **options})


@pytest.fixture
def rejected():
    """Return a function that defines an invalid job and returns the error message."""

    def rejected(function=handler, **options):
        with pytest.raises(InvalidHandler) as caught:
            define(function, **options)
        return str(caught.value)

    return rejected


# Names and options


@pytest.mark.parametrize("name", ["a", "a" * 255, "é" * 127, "shop.jobs.send receipt", "<b>"])
def test_a_name_is_any_text_that_can_be_stored(name):
    assert define(name=name).name == name


@pytest.mark.parametrize("name", ["", "a" * 256, "é" * 128, "a\x00", "\ud800", 7, None])
def test_a_name_that_cannot_be_stored_is_rejected(rejected, name):
    message = rejected(name=name)

    assert message.startswith(f"Invalid job {name!r}: name ")
    assert "255" in message


@pytest.mark.parametrize(
    ("option", "value", "expected"),
    [
        *(("queue", value, "63") for value in ("two words", "", "q" * 64, "-q", "q\n", b"q")),
        *(("priority", value, "-32767") for value in (32_768, -32_768, 1.0, True)),
        *(("max_attempts", value, "10000") for value in (0, 10_001, "3")),
        *(("timeout", value, "duration") for value in (True, timedelta(0))),
        *(("payload_version", value, "32767") for value in (0, 32_768, True, 1.0)),
        *(("schema", value, "dataclass") for value in (dict, "Order")),
        ("upcast", "upgrade", "function"),
        *((flag, 1, "True or False") for flag in ("atomic", "large_payload")),
        ("keep_logs", "some", "'failed'"),
        ("pool", "gevent", "'threads', 'async', 'processes'"),
        ("pool", "async", "async def"),
    ],
    ids=lambda value: repr(value)[:25],
)
def test_an_invalid_option_is_rejected(rejected, option, value, expected):
    message = rejected(**{option: value})

    assert f"'x': {option}" in message
    assert repr(value) in message
    assert expected in message


def test_upcast_requires_a_later_payload_version(rejected):
    assert re.search(r"upcast .*payload_version", rejected(upcast=dict))


def test_the_bounds_of_options_are_accepted():
    definition = define(
        queue="Q" + "-" * 62,
        priority=-32_767,
        max_attempts=10_000,
        timeout=timedelta(microseconds=1),
        payload_version=32_767,
    )

    assert (definition.priority, definition.max_attempts) == (-32_767, 10_000)
    assert define(priority=32_767, unique_for=timedelta(days=36_525)).priority == 32_767


# Functions


class Sender:
    def method(self, order_id):
        pass

    @classmethod
    def of_class(cls, order_id):
        pass

    @staticmethod
    def static(order_id):
        pass

    def __call__(self, order_id):
        pass


@pytest.mark.parametrize(
    "function",
    [
        pytest.param(Sender, id="class"),
        pytest.param(Sender(), id="instance"),
        pytest.param(Sender().method, id="bound method"),
        pytest.param(Sender.of_class, id="class method"),
        pytest.param(lambda: None, id="lambda"),
        pytest.param(functools.partial(handler, 1), id="partial"),
        pytest.param(len, id="builtin"),
        pytest.param("handler", id="text"),
        pytest.param(None, id="none"),
    ],
)
def test_a_handler_must_be_a_function(rejected, function):
    message = rejected(function)

    assert "async def" in message
    assert repr(function) in message


@pytest.mark.parametrize("function", [Sender.method, Sender.of_class.__func__])
def test_a_method_is_rejected(rejected, function):
    assert "method" in rejected(function)


def test_a_function_in_the_namespace_of_a_class_is_accepted():
    assert define(Sender.static).bind((), {"order_id": 1}) == {"order_id": 1}


def test_a_generator_is_rejected(rejected):
    def generator():
        yield

    async def async_generator():
        yield

    assert "generator" in rejected(generator)
    assert "generator" in rejected(async_generator)


def test_a_signature_whose_arguments_have_no_names_is_rejected(rejected):
    def positional(order_id, /):
        pass

    def variable(*orders):
        pass

    assert re.search(r"'order_id' .*positional-only", rejected(positional))
    assert "*orders" in rejected(variable)


def test_a_coroutine_function_is_known_as_one():
    async def coroutine():
        pass

    assert define(coroutine).is_async
    assert not define(handler).is_async


# Context


def by_name(context, order_id):
    pass


def by_text(ctx: JobContext, order_id):
    pass


def by_dotted_text(ctx: django_pgjobs.JobContext, order_id):
    pass


def by_quoted_text(ctx: "JobContext", order_id):  # noqa: UP037
    pass


def positional_only(ctx: JobContext, /, order_id):
    pass


def by_class(ctx, order_id):
    pass


by_class.__annotations__["ctx"] = JobContext


@pytest.mark.parametrize(
    "function",
    [by_name, by_text, by_dotted_text, by_quoted_text, by_class, positional_only],
    ids=lambda function: function.__name__,
)
def test_the_context_is_known_by_its_name_or_its_annotation(function):
    definition = define(function)

    assert definition.takes_context
    assert definition.bind((7,), {}) == {"order_id": 7}


def test_a_handler_without_a_context_gets_none():
    def without_parameters():
        pass

    assert not define(handler).takes_context
    assert not define(without_parameters).takes_context


def test_a_context_that_a_worker_could_not_pass_is_rejected(rejected):
    def second(order_id, context):
        pass

    def keyword(*, context: JobContext):
        pass

    def annotated(order_id, ctx: JobContext):
        pass

    def keywords(**context):
        pass

    for function in (second, keyword, annotated, keywords):
        assert re.search(r"context .*first parameter", rejected(function))


def test_the_context_cannot_be_enqueued():
    def takes_anything(ctx: JobContext, **options):
        pass

    with pytest.raises(InvalidPayload) as caught:
        define(takes_anything).bind((), {"ctx": 1})

    assert "'ctx'" in str(caught.value)
    assert caught.value.argument == "ctx"


# Binding


@pytest.mark.parametrize(
    ("args", "kwargs", "arguments"),
    [
        ((1,), {}, {"left": 1}),
        ((1, 3), {}, {"left": 1, "right": 3}),
        ((), {"right": 3, "left": 1}, {"left": 1, "right": 3}),
    ],
    ids=["default", "by position", "by name"],
)
def test_arguments_are_kept_by_name_and_defaults_left_to_the_handler(args, kwargs, arguments):
    assert define().bind(args, kwargs) == arguments


@pytest.mark.parametrize(
    ("args", "kwargs", "problem"),
    [
        ((), {}, "missing .*'left'"),
        ((1, 2, 3), {}, "too many positional"),
        ((1,), {"center": 1}, "'center'.*left, right"),
        ((), {"lefd": 1}, "'lefd'.*'left'"),
        ((1,), {"left": 1}, "multiple values .*'left'"),
    ],
    ids=["missing", "too many", "unknown", "misspelled", "twice"],
)
def test_mismatched_arguments_are_rejected(args, kwargs, problem):
    with pytest.raises(InvalidPayload, match=rf"x\(left, right=2\): .*{problem}"):
        define().bind(args, kwargs)


def test_options_of_any_name_are_kept_beside_the_others():
    def collect(first, **options):
        pass

    arguments = define(collect).bind((1,), {"options": 2, "self": 3})

    assert arguments == {"first": 1, "options": 2, "self": 3}


# Schemas


class Order(pydantic.BaseModel):
    number: int
    lines: list[dict[str, int]] = []
    note: str = "none"


@dataclasses.dataclass
class Point:
    x: int
    y: int = 0

    def __post_init__(self):
        if self.x < 0:
            raise ValueError("x is negative.")


def take_order(number, lines, note="none"):
    pass


def take_number(number):
    pass


def take_point(x, y):
    pass


def test_a_pydantic_model_converts_and_completes_the_arguments():
    definition = define(take_order, schema=Order)

    arguments = definition.bind((), {"number": "7", "lines": [{"a": "1"}]})

    assert arguments == {"number": 7, "lines": [{"a": 1}], "note": "none"}


def test_a_dataclass_completes_the_arguments():
    assert define(take_point, schema=Point).bind((1, 2), {}) == {"x": 1, "y": 2}


@pytest.mark.parametrize(
    ("function", "schema", "args", "start"),
    [
        (
            take_order,
            Order,
            ("x", []),
            "The arguments of x do not satisfy Order: number: Input should be a valid integer",
        ),
        (take_point, Point, (-1, 0), "The arguments of x do not satisfy Point: x is negative."),
    ],
    ids=["pydantic", "dataclass"],
)
def test_arguments_that_do_not_satisfy_the_schema_are_rejected(function, schema, args, start):
    with pytest.raises(InvalidPayload) as caught:
        define(function, schema=schema).bind(args, {})

    assert str(caught.value).startswith(start)


def test_a_schema_with_more_fields_than_the_handler_takes_is_rejected():
    with pytest.raises(InvalidPayload, match=r"schema .*x\(number\).*'lines'"):
        define(take_number, schema=Order).bind((7,), {})


@pytest.mark.parametrize(
    "options",
    [
        {"unique_by": 7},
        {"unique_for": 0},
        {"unique_by": ["left", 7]},
        {"debounce": 0},
        {"debounce_at_most": 0, "debounce": 5},
        {"unique_for": timedelta(days=36_526)},
        {"unique_for": 60, "debounce": 5},
        {"debounce_at_most": 60, "unique_by": "left"},
    ],
    ids=str,
)
def test_invalid_uniqueness_is_rejected(rejected, options):
    assert next(iter(options)) in rejected(**options)


def test_debounce_at_most_alone_is_not_blamed_on_the_handler(rejected):
    message = rejected(debounce_at_most=60)

    assert "requires debounce" in message
    assert "**kwargs" not in message


def test_a_unique_handler_of_any_arguments_needs_unique_by(rejected):
    def collect(**options): ...

    assert "unique_by" in rejected(collect, debounce=5)
    assert "unique_by" in rejected(collect, unique_for=5)


@pytest.mark.parametrize(
    "options",
    [
        {"group_by": "left"},
        {"unique_by": []},
        {"payload_version": 2, "upcast": lambda arguments, version: arguments},
    ],
    ids=["grouped", "unique", "other version"],
)
def test_an_unsuitable_failure_hook_is_rejected(rejected, options):
    assert "'undo'" in rejected(on_failure=define(name="undo", **options))


def test_a_failure_hook_must_be_a_job(rejected):
    assert "@job" in rejected(on_failure=handler)


def test_a_failure_hook_cannot_require_an_optional_argument(rejected):
    def undo(left, right, **others): ...

    assert "'right'" in rejected(on_failure=define(undo, name="undo"))


def test_a_failure_hook_may_require_what_a_schema_or_kwargs_can_supply():
    def collect(**options): ...

    def move(x, y=0): ...

    hook = define(take_point, name="undo")

    assert define(collect, on_failure=hook).on_failure is hook
    assert define(move, schema=Point, on_failure=hook).on_failure is hook


def test_upcast_must_be_synchronous(rejected):
    async def upcast(arguments, version): ...

    assert "synchronous" in rejected(payload_version=2, upcast=upcast)


@pytest.mark.parametrize(("version", "left"), [(1, 1), (2, 2), (3, "stored")])
def test_upcast_gets_only_older_versions(version, left):
    definition = define(payload_version=3, upcast=lambda arguments, version: {"left": version})

    assert definition.upcasted({"left": "stored"}, version) == {"left": left}


def test_upcast_turns_plain_data_into_the_annotated_object():
    def draw(start: Point, end: Point, width: int): ...

    definition = define(draw, payload_version=2, upcast=lambda old, version: old | {"width": 1})
    stored = {"start": Typed({"x": 1}), "end": {"x": 2}}

    arguments = definition.rebuild_arguments(definition.upcasted(stored, 1))

    assert arguments == {"start": Point(1), "end": Point(2), "width": 1}


def test_a_field_that_a_dataclass_lacks_is_rejected():
    with pytest.raises(InvalidPayload, match="'left'"):
        define(schema=Point).bind((1,), {})


def test_a_positional_argument_is_not_dropped_beside_a_full_set_of_keywords():
    with pytest.raises(InvalidPayload, match="'left'"):
        define().bind((1,), {"left": 2, "right": 3})


def test_a_local_function_may_have_a_parameter_named_cls():
    def enroll(cls): ...

    assert define(enroll).parameters == ("cls",)


@pytest.mark.parametrize("size", [2, 500])
def test_the_bounds_of_a_chunk_are_accepted(size):
    assert define(take_number, chunk=size).chunk == size


@pytest.mark.parametrize(
    ("timeout", "effective"),
    [(None, timedelta(hours=1)), (False, None), (5, timedelta(seconds=5))],
)
def test_a_job_can_override_the_default_timeout_or_opt_out(settings, timeout, effective):
    settings.PGJOBS = {"DEFAULT_TIMEOUT": "1 hour"}

    definition = define(timeout=timeout)

    assert definition.effective_timeout == effective
    assert definition.progress_extends_timeout is (timeout is None)
