"""A handler reads the same from a replayed error as from the original."""

from __future__ import annotations

import enum
import gzip
import json
import smtplib
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace

import pydantic
import pytest
from django.contrib.auth.models import Group, Permission, User
from django.core.exceptions import ValidationError
from django.core.validators import MinLengthValidator, validate_email
from django.db import transaction
from django.db.models import ProtectedError
from pydantic_core import PydanticCustomError

from django_pgjobs import JobContext, get_job
from django_pgjobs.exceptions import StepError
from django_pgjobs.handler.steps import records
from django_pgjobs.handler.steps.failures import encode_exception
from django_pgjobs.models.steps import JobStep
from django_pgjobs.testing import advance, run_jobs
from tests.admin.conftest import url
from tests.handler.steps.samples import Declined

from .stored_errors import rebuild

pytestmark = pytest.mark.django_db

SECRET = "hunter2"


def raising(error):
    def function():
        raise error

    return function


@pytest.fixture
def replay(declare):
    """Return a function that checks that every run reads the same, and returns the record."""

    def replay(function, read):
        seen = []

        @declare
        def handler(context: JobContext) -> None:
            try:
                context.step("a", function)
            except Exception as error:
                seen.append((str(error), read(error)))
            context.sleep("pause", 60)

        job = handler.enqueue()
        run_jobs()
        run_jobs()
        stored = JobStep.objects.get(name="a").error
        assert get_job(job.id).status != "completed"
        advance(61)
        run_jobs()
        assert get_job(job.id).status == "completed"
        assert seen[0] == seen[1] == seen[-1]
        return stored

    return replay


@pytest.mark.parametrize(
    "function",
    [
        lambda: validate_email("nobody"),
        lambda: MinLengthValidator(8)("5%"),
        raising(ValidationError(["100%", ValidationError("%(a)s", "b", {"a": Path("c")})])),
    ],
    ids=["single", "plural", "list"],
)
def test_django_messages(replay, function):
    replay(function, lambda error: (error.messages, [one.code for one in error.error_list]))


def test_django_model_validation(replay):
    User.objects.create(username="jo")

    def read(error):
        (taken,) = error.error_dict["username"]
        return error.message_dict, taken.code, taken.message, taken.params["unique_check"]

    user = User(username="jo", email="x", password=SECRET)
    assert SECRET not in replay(user.full_clean, read)


def test_model_instances(replay):
    error = ProtectedError("In use.", {Group.objects.create(name="staff")})

    replay(raising(error), lambda error: [(one, one.name) for one in error.protected_objects])


def test_a_database_error_keeps_its_diagnostics(replay):
    Group.objects.create(name="staff")

    replay(
        transaction.atomic(lambda: Group.objects.create(name="staff")),
        lambda error: (error.__cause__.diag.constraint_name.upper(), error.__cause__.sqlstate),
    )


def test_a_new_process_raises_the_error_class_of_a_relation(monkeypatch):
    relation = Permission.content_type
    stored = encode_exception(relation.RelatedObjectDoesNotExist("Unset."))
    monkeypatch.delitem(vars(relation), "RelatedObjectDoesNotExist")

    error = rebuild(stored)

    assert isinstance(error, relation.RelatedObjectDoesNotExist)


def test_rest_framework(replay):
    serializers = pytest.importorskip("rest_framework.serializers")

    class Signup(serializers.Serializer):
        password = serializers.CharField()
        ids = serializers.ListField(child=serializers.IntegerField())

    replay(
        lambda: Signup(data={"ids": [1, "x"]}).is_valid(raise_exception=True),
        lambda error: (error.detail, error.get_full_details(), error.status_code),
    )


class Order(pydantic.BaseModel):
    count: int = pydantic.Field(gt=0)
    items: list[int]
    code: str
    note: str

    @pydantic.field_validator("code", "note")
    @classmethod
    def refuse(cls, value):
        raise PydanticCustomError("own", "Not {a}", {"a": 1}) if value else ValueError("empty")


@pytest.mark.parametrize("is_json", [False, True])
def test_pydantic(replay, is_json):
    data = {"count": 0, "items": 1, "code": "", "note": "x"}

    replay(
        lambda: Order.model_validate_json(json.dumps(data)) if is_json else Order(**data),
        lambda error: (repr(error.errors()), error.json(), error.error_count(), error.title),
    )


@pytest.mark.parametrize(("name", "hides"), [("password", False), ("pin", True)])
def test_secret_input_of_pydantic_is_not_stored(replay, name, hides):
    class Login(pydantic.BaseModel, hide_input_in_errors=hides):
        user: str

    data = {"a": "x" * 50, name: SECRET, "b": "x" * 50}

    assert SECRET not in replay(lambda: Login(**data), lambda error: error.errors()[0]["loc"])


class Bank(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/drop"):
            return
        self.send_response(402, "No Funds")
        self.send_header("Retry-After", "7")
        self.send_header("Set-Cookie", f"id={SECRET}")
        self.send_header("Content-Encoding", "gzip")
        self.end_headers()
        self.wfile.write(gzip.compress(b"x" * 2**21 if "huge" in self.path else '["é"]'.encode()))


@pytest.fixture(params=["requests", "httpx"])
def get(request, monkeypatch):
    library = pytest.importorskip(request.param)
    monkeypatch.setenv("no_proxy", "*")
    with HTTPServer(("127.0.0.1", 0), Bank) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield lambda path: library.get(
            f"http://127.0.0.1:{server.server_port}{path}", headers={"X-Own": SECRET}, timeout=30
        ).raise_for_status()
        server.shutdown()


def test_http_responses(replay, get):
    def read(error):
        response = error.response
        names = ("status_code", "text", "url", "elapsed", "ok", "reason", "reason_phrase")
        values = [getattr(response, name, None) for name in names]
        return values, bool(response), response.json(), response.headers["retry-after"]

    assert SECRET not in replay(lambda: get("/pay?id=1"), read)


def test_a_request_without_a_response(replay, get):
    stored = replay(lambda: get(f"/drop?key={SECRET}"), lambda error: error.request.method)

    assert SECRET not in stored


def test_a_huge_body_is_left_out(replay, get):
    stored = replay(lambda: get("/huge"), lambda error: error.response.headers["retry-after"])

    assert len(stored) < 10_000
    with pytest.raises((StepError, RuntimeError)):
        rebuild(json.loads(stored)).response.json()


class Reason(enum.Enum):
    EXPIRED = 1


@pytest.mark.parametrize(
    "error",
    [smtplib.SMTPRecipientsRefused({"a": (550, b"\xff\x00")}), Declined(code=Reason.EXPIRED)],
)
def test_other_values(replay, error):
    replay(raising(error), lambda error: (error.args, vars(error)))


def test_an_error_with_cycles_is_replayed(replay):
    error = Declined(code=(1,))
    error.other, error.items = Declined(code=error), []
    error.items.append(error.items)

    replay(raising(error), lambda error: error.other.code.code)


def test_a_replayed_error_can_be_recorded_again():
    error = Declined(code=(SimpleNamespace(status=402),))

    assert rebuild(encode_exception(rebuild(encode_exception(error)))).code[0].status == 402


def test_pydantic_errors_that_do_not_fit_are_not_taken_for_none():
    with pytest.raises(pydantic.ValidationError) as caught:
        Order()

    with pytest.raises(StepError):
        rebuild(encode_exception(caught.value, 0)).errors()


def test_details_leave_room_for_results(replay, monkeypatch):
    monkeypatch.setattr(records, "_DETAILS_UNTIL_BYTES", 0)

    stored = replay(lambda: validate_email("nobody"), lambda error: error.messages)

    assert not json.loads(stored)["details"]


def test_the_admin_shows_an_error_with_large_details(replay, admin_client):
    error = Declined(code=7)
    error.body = b"x" * 50_000
    replay(raising(error), vars)

    page = admin_client.get(url("completedjob", "change", JobStep.objects.get(name="a").job_id))

    assert "declined: 7" in page.text


@pytest.mark.parametrize(("waits", "status"), [(True, "dead"), (False, "completed")])
def test_using_an_unrecorded_part_fails_before_the_wait(declare, waits, status):
    @declare
    def handler(context: JobContext) -> None:
        try:
            context.step("a", raising(Declined(code=SimpleNamespace(text="no"))))
        except Declined as error:
            context.step("b", error.code.text.upper)
        if waits:
            context.receive("corrected")

    job = handler.enqueue()
    last = (run_jobs() + run_jobs(raise_errors=False))[-1]

    assert get_job(job.id).status == status
    assert ("'text'" in str(last.error)) == waits


@pytest.mark.parametrize("code", [object(), 7], ids=["backoff", "whole"])
def test_no_early_replay_in_a_backoff_or_of_a_whole_error(declare, code):
    @declare
    def handler(context: JobContext) -> None:
        with suppress(Declined):
            context.step("a", raising(Declined(code=code)))
        if code == 7:
            context.sleep("pause", 60)
        context.step("b", raising(OSError()), max_attempts=2, backoff=60)

    handler.enqueue()

    assert len(run_jobs() + run_jobs()) == 1
