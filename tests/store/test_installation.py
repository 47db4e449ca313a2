"""A site keeps its installation id whichever of its servers answers."""

from __future__ import annotations

from hashlib import sha256

import pytest
from django.db import connections

from django_pgjobs.store.copies.installation import identify_tables, read_installation
from tests.chaos.proxy import Proxy
from tools.machine import LOOPBACK


def routes():
    return read_installation("default", fresh=True).routes


def released_id(connection, port):
    """Return the id that version 0.7 gives to the files that it writes through a port."""
    tables = identify_tables(connection).rpartition("/")[0]
    return sha256(f"{LOOPBACK}:{port}/{tables}".encode()).hexdigest()[:12]


@pytest.fixture
def configure(connection, monkeypatch, tmp_path):
    """Return a function that lists some ports in the settings, the environment or a service."""
    if connection.info.hostaddr != LOOPBACK:
        pytest.skip("The proxies need a server on loopback.")
    entry = connections["default"].settings_dict

    def configure(source, *ports):
        values = {"HOST": ",".join([LOOPBACK] * len(ports)), "PORT": ",".join(map(str, ports))}
        for key, value in values.items():
            monkeypatch.setitem(entry, key, value if source == "settings" else "")
            if source == "environment":
                monkeypatch.setenv(f"PG{key}", value)
        if source == "service":
            file = tmp_path / "services"
            file.write_text("[shop]\nhost={HOST}\nport={PORT}\n".format(**values))
            monkeypatch.setenv("PGSERVICEFILE", str(file))
            monkeypatch.setitem(entry["OPTIONS"], "service", "shop")

    yield configure
    # The other fixtures need the real settings.
    monkeypatch.undo()


@pytest.mark.parametrize("source", ["settings", "environment", "service"])
def test_a_failover_changes_no_id(connection, configure, source):
    port = connection.info.port
    with Proxy(port) as first:
        configure(source, first.port, port)
        before = routes()

    assert routes() == before == [released_id(connection, one) for one in (first.port, port)]


def test_an_address_that_the_backend_replaces_is_no_id(connection, configure, monkeypatch):
    port, backend = connection.info.port, type(connections["default"])
    given = backend.get_connection_params
    with Proxy(port) as unused:
        configure("settings", unused.port)
        monkeypatch.setattr(backend, "get_connection_params", lambda x: given(x) | {"port": port})

        assert routes() == [released_id(connection, port)]
