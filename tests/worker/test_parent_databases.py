"""A child process uses the databases of its parent, whatever its own settings say."""

from __future__ import annotations

import pytest
from django.db import connections

from django_pgjobs.worker.parent_databases import use_databases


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
