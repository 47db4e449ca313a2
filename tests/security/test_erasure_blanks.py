"""An erasure skips a person's blank values, says so, and erases what their other values match."""

from __future__ import annotations

import io

import pytest
from django.core.management import CommandError
from django.utils.translation import gettext_lazy

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person, erase
from tests.app.jobs import collect
from tests.management.calls import answer

pytestmark = pytest.mark.django_db

#: Blank attributes of a person, and the name under which they are reported.
ATTRIBUTES = [
    *(
        ({"arguments": {"value": blank}}, "argument value")
        for blank in (None, "", " \t", gettext_lazy(" "), "None", [], set(), [None], {"ids": []})
    ),
    *(({"text": blank}, "text") for blank in ("", "    ", "None", "None None")),
    *(({"tag": blank}, "tag") for blank in ("", " ", "None", "user:", "user:None")),
]

OPTIONS = [
    *(
        (f"--argument=value={blank}", "argument value")
        for blank in (
            "",
            " ",
            '""',
            "''",
            "None",
            "null",
            "NULL",
            "[]",
            "{}",
            "()",
            "[null]",
        )
    ),
    *((f"--text={blank}", "text") for blank in ("", "    ", "None", "null", "-")),
    *((f"--tag={blank}", "tag") for blank in ("", "user:", "user:null")),
]


@pytest.fixture
def guests(monkeypatch):
    """Return the ids of other people's jobs, which have blank values."""
    monkeypatch.setattr("sys.stdin", io.StringIO("NULL\n"))
    guest = collect.using(tags=["None", "user:", "user:None", "user:null"])
    values = [None, "", "None", "null", [], [3, None], {"ids": [3]}]
    return {guest.enqueue(value=value, note="Dear    None None").id for value in values}


def left():
    return set(ActiveJob.objects.values_list("pk", flat=True))


@pytest.mark.parametrize(("blank", "name"), ATTRIBUTES, ids=repr)
def test_a_blank_attribute_is_skipped_and_is_refused_alone(guests, blank, name):
    collect.enqueue(user=1)
    arguments = {"user": 1} | blank.get("arguments", {})

    done = erase(Person(**blank | {"arguments": arguments}))

    assert left() == guests
    assert (done.jobs, done.skipped_values) == (1, (name,))
    with pytest.raises(OperationError, match="blank"):
        Person(**blank)


@pytest.mark.parametrize(("option", "name"), OPTIONS)
def test_a_blank_option_is_skipped_and_is_refused_alone(guests, capsys, option, name):
    collect.enqueue(user=1)

    done = answer("pgjobs_erase", "--argument=user=1", option)

    assert left() == guests
    assert (done["jobs"], done["skipped_values"]) == (1, [name])
    assert f"--{name} is blank" in capsys.readouterr().err
    with pytest.raises(CommandError, match=r"blank|no text"):
        answer("pgjobs_erase", option)


def test_a_blank_tag_in_a_list_is_skipped(guests):
    collect.using(tags=["user:1"]).enqueue()

    done = answer("pgjobs_erase", "--tag=user:null,user:1")

    assert left() == guests
    assert done["skipped_values"] == ["tag"]


@pytest.mark.parametrize("name", ["Null", "none", "NONE"])
def test_a_name_does_not_match_a_missing_value(name):
    guest = collect.enqueue(surname=None)
    collect.enqueue(surname=name)

    erase(Person(arguments={"surname": name}))

    assert left() == {guest.id}


def test_an_empty_list_inside_a_value_matches_only_an_empty_list():
    other = collect.enqueue(owner={"kind": "user", "ids": [3]})
    collect.enqueue(owner={"kind": "user", "ids": []})

    erase(Person(arguments={"owner": {"kind": "user", "ids": []}}))

    assert left() == {other.id}


class TestWhatIsAValue:
    @pytest.mark.parametrize("is_encrypted", [False, True])
    def test_a_false_or_partly_blank_value_is_erased(self, settings, is_encrypted):
        settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": is_encrypted}
        other = collect.enqueue(value=7)
        for value in (0, False, "0", [0], [3, None], {"name": "Ann", "phone": "", "cards": []}):
            collect.enqueue(value=value)

            assert erase(Person(arguments={"value": value})).jobs == 1, value
            assert left() == {other.id}

    @pytest.mark.parametrize(
        ("surname", "options"),
        [
            ("Null", ["--argument=surname=Null"]),
            ("Null", ["--text=Null"]),
            ("Null", ["--tag=name:Null"]),
            ("None", ['--argument=surname="None"']),
            ("NULL", ['--argument=surname="NULL"']),
            ("None", ["--text=NONE"]),
            ("None", ["--text=Ann None"]),
            ("None", ["--text=-", "--confirm-line=1"]),
            ("NULL", ["--text=-", "--confirm-line=1"]),
        ],
    )
    def test_a_person_named_null_or_none_can_be_erased(self, monkeypatch, surname, options):
        monkeypatch.setattr("sys.stdin", io.StringIO(surname))
        other = collect.enqueue(surname="Lee")
        collect.using(tags=[f"name:{surname}"]).enqueue(surname=surname, name=f"Ann {surname}")

        answer("pgjobs_erase", *options)

        assert left() == {other.id}
