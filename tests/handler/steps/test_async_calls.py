"""Steps in async handlers do what they read as."""

# ruff: noqa: B023

from __future__ import annotations

import asyncio

import pytest
from asgiref.sync import iscoroutinefunction, sync_to_async
from django.db import connections

from django_pgjobs import JobContext
from django_pgjobs.exceptions import StepError
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

CUSTOMERS = [1, 2, 3]


@pytest.fixture
def result_of(declare):
    """Return a function that runs a handler as a job, and returns its result."""

    def result_of(handler):
        job = declare(name="flow")(handler).enqueue()
        run_jobs()
        return job.result

    return result_of


async def in_generator(context):
    return await asyncio.gather(*(context.astep(f"pay {pk}", lambda: pk) for pk in CUSTOMERS))


async def in_list(context):
    return await asyncio.gather(*[context.astep(f"pay {pk}", lambda: pk) for pk in CUSTOMERS])


async def in_task_group(context):
    tasks = []
    async with asyncio.TaskGroup() as group:
        for pk in CUSTOMERS:
            step = context.astep(f"pay {pk}", function=lambda: pk, atomic=True)
            tasks.append(group.create_task(step))
    return [task.result() for task in tasks]


async def with_walrus(context):
    steps = (context.astep(text, lambda: pk) for text in "123" if (pk := int(text)))
    return await asyncio.gather(*steps)


def once(context, name, function):
    return context.astep(name, function, max_attempts=1)


async def through_helper(context):
    return await asyncio.gather(*(once(context, f"pay {pk}", lambda: pk) for pk in CUSTOMERS))


async def through_inner_function(context):
    def pay():
        return context.astep(f"pay {pk}", lambda: asyncio.sleep(0, pk))

    steps = []
    for pk in CUSTOMERS:  # noqa: B007
        steps.append(pay())
    return await asyncio.gather(*steps)


async def with_defaults(context):
    steps = [context.astep(f"pay {pk}", lambda a=pk, *, b=pk: min(a, b)) for pk in CUSTOMERS]
    return await asyncio.gather(*steps)


@pytest.mark.parametrize(
    "handler",
    [
        pytest.param(in_generator, marks=pytest.mark.quick),
        in_list,
        in_task_group,
        with_walrus,
        through_helper,
        through_inner_function,
        with_defaults,
    ],
)
def test_each_lambda_of_a_loop_gets_its_own_value(result_of, handler):
    assert result_of(handler) == CUSTOMERS


def test_a_lambda_sees_what_its_own_call_assigns_with_nonlocal(result_of):
    async def sync_all(context):
        token = "expired"

        class Client:
            def refresh(self):
                nonlocal token
                token = "fresh"

        steps = (
            context.astep(f"sync {pk}", lambda: Client().refresh() or f"{pk} {token}")
            for pk in CUSTOMERS
        )
        return await asyncio.gather(*steps)

    assert result_of(sync_all) == ["1 fresh", "2 fresh", "3 fresh"]


def test_a_lambda_from_a_factory_keeps_its_variables_whatever_their_names(result_of):
    async def sync(context):
        token = "another variable"
        return await context.astep("sync", new_reader()), await context.astep("own", lambda: token)

    assert result_of(sync) == ("fresh", "another variable")


def new_reader():
    token = "expired"

    def refresh():
        nonlocal token
        token = "fresh"

    return lambda: refresh() or token


def test_a_variable_without_a_value_and_a_def_see_later_assignments(result_of):
    async def late(context):
        def read():
            return changed

        changed = "old"
        steps = context.astep("lambda", lambda: unset), context.astep("def", read)
        changed = unset = "new"
        return await asyncio.gather(*steps)

    assert result_of(late) == ["new", "new"]


def test_astep_still_looks_async():
    assert iscoroutinefunction(JobContext.astep)


@pytest.mark.parametrize("swallows", [False, True])
def test_a_sync_step_in_an_async_handler_is_refused_before_its_function(declare, swallows):
    charges = []

    @declare
    async def bill(context):
        try:
            context.step("charge", lambda: charges.append(1))
        except StepError:
            if not swallows:
                raise

    job = bill.enqueue()
    with pytest.raises(StepError, match=r"'charge'.*astep"):
        run_jobs()

    assert (job.status, charges) == ("dead", [])


def test_a_sync_wait_in_an_async_handler_is_refused_too(result_of):
    async def nap(context):
        context.sleep("nap", 60)

    with pytest.raises(StepError, match="'nap'"):
        result_of(nap)


def test_a_sync_step_works_in_an_async_handlers_thread(result_of):
    async def bill(context):
        return await sync_to_async(lambda: context.step("charge", lambda: "paid"))()

    assert result_of(bill) == "paid"


def test_a_sync_step_works_beside_an_event_loop_where_django_allows_it(
    transactional_db, result_of, monkeypatch
):
    """As with Playwright's sync API, which keeps a loop running in the thread."""
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")

    def scrape(context):
        asyncio._set_running_loop(loop := asyncio.new_event_loop())
        try:
            return context.step("scrape", lambda: "page")
        finally:
            connections.close_all()
            asyncio._set_running_loop(None)
            loop.close()

    assert result_of(scrape) == "page"
