"""TLS: the connections of workers and maintenance verify the server as Django's own does."""

from __future__ import annotations

import psycopg
import pytest
from django.db import connections

from django_pgjobs.store.connections.sessions import connect
from tests.app.jobs import noop
from tests.fixtures.workers import running_processes
from tests.own_server import insert_job, migrated_server
from tests.security.certificates import write_certificate
from tools.postgres_binaries import give_to_server

pytestmark = pytest.mark.slow

CLIENTS = """
SELECT DISTINCT client_dn FROM pg_stat_activity JOIN pg_stat_ssl USING (pid)
WHERE application_name LIKE 'pgjobs%'
"""


@pytest.fixture
def server(tmp_path):
    """Return a server that accepts only TLS connections with a client certificate."""
    with migrated_server() as server:
        with psycopg.connect(server.url()) as connection:
            if connection.execute("SHOW ssl_library").fetchone() == ("",):
                pytest.skip("This PostgreSQL was built without TLS.")
        for name in ("server.pem", "client.pem"):
            copy = server.data_dir / name
            copy.touch(0o600)
            copy.write_bytes(write_certificate(tmp_path / name).read_bytes())
            give_to_server(copy)
        (server.data_dir / "postgresql.auto.conf").write_text(
            "ssl = on\nssl_cert_file = 'server.pem'\nssl_key_file = 'server.pem'\n"
            "ssl_ca_file = 'client.pem'\n"
        )
        (server.data_dir / "pg_hba.conf").write_text(
            "hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n"
        )
        server.restart()
        yield server


def test_every_connection_has_the_options_of_the_project(server, tmp_path, monkeypatch):
    client = tmp_path / "client.pem"
    url = f"{server.url()}?sslmode=verify-full&sslcert={client}&sslkey={client}"
    url += f"&sslrootcert={tmp_path / 'server.pem'}"
    with (
        psycopg.connect(url, autocommit=True) as connection,
        running_processes(tmp_path, url, connection) as processes,
    ):
        processes.maintenance()
        processes.worker()
        processes.wait_for_sleepers(1)
        processes.wait_for_status(insert_job(connection, noop), "completed")

        assert connection.execute(CLIENTS).fetchall() == [("/CN=client",)]

    trusts_another = {"sslmode": "verify-full", "sslrootcert": str(client)}
    for key, value in {
        "HOST": "127.0.0.1",
        "PORT": server.port,
        "OPTIONS": trusts_another,
    }.items():
        monkeypatch.setitem(connections["default"].settings_dict, key, value)
    with pytest.raises(psycopg.OperationalError, match="certificate verify failed"):
        connect("default", "pgjobs test")
