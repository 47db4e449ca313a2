"""A child process uses the databases of its parent, whatever its own settings say."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest
from django.db import connections

from django_pgjobs.worker.startup import send_databases, use_databases


@pytest.mark.parametrize(
    ("name", "options", "user"),
    [
        ("test_shop", {}, "parent"),
        ("shop", {"options": "-c search_path=eu"}, "parent"),
        ("shop", {}, "child"),
    ],
)
def test_settings_are_replaced_only_if_they_reach_other_tables(name, options, user):
    pool = {"pool": {"max_size": 4}}
    own = {"NAME": "shop", "USER": "child", "OPTIONS": pool}

    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(connections.settings, "shop", own)
        use_databases({"shop": {"NAME": name, "USER": "parent", "OPTIONS": options}})

    assert own == {"NAME": name, "USER": user, "OPTIONS": pool | options}


@pytest.mark.parametrize(
    "difference",
    [{key: "other"} for key in ("ENGINE", "HOST")]
    + [{"PORT": 6432}]
    + [{"OPTIONS": {key: "other"}} for key in ("dbname", "host", "hostaddr", "port", "service")],
    ids=str,
)
def test_a_child_gets_the_location_and_credentials_of_its_parent(tmp_path, difference):
    parent = {"USER": "parent", "PASSWORD": "secret", "OPTIONS": {}} | difference
    own, pipe = {"USER": "child", "OPTIONS": {"sslmode": "require"}}, tmp_path / "pipe"

    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(connections.settings, "shop", parent)
        send_databases(SimpleNamespace(stdin=pipe.open("wb")))
        patch.setitem(connections.settings, "shop", own)
        use_databases(json.loads(pipe.read_bytes()))

    assert own == parent


def test_a_path_is_sent_as_text_and_other_objects_are_left_out(tmp_path):
    options, pipe = {"sslcert": tmp_path, "cursor_factory": object}, tmp_path / "pipe"

    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(connections.settings, "shop", {"OPTIONS": options})
        send_databases(SimpleNamespace(stdin=pipe.open("wb")))

    assert json.loads(pipe.read_bytes())["shop"] == {"OPTIONS": {"sslcert": str(tmp_path)}}
