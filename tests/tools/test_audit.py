"""Which vulnerabilities fail ``make audit``."""

from __future__ import annotations

import json

import pytest

from tools import audit

PACKAGES = {
    "django-pgjobs": [
        "Requires-Dist: Django",
        "Provides-Extra: queues",
        "Requires-Dist: kombu[redis]; extra == 'queues'",
        "Provides-Extra: dev",
        "Requires-Dist: tox; extra == 'dev'",
    ],
    "Django": ["Requires-Dist: asgiref", "Requires-Dist: bcrypt; extra == 'bcrypt'"],
    "kombu": ["Requires-Dist: redis; extra == 'redis'", "Requires-Dist: not-installed"],
    "asgiref": [],
    "bcrypt": [],
    "redis": [],
    "tox": [],
}


@pytest.mark.parametrize(
    ("name", "exit_code"), [("Django", 1), ("asgiref", 1), ("redis", 1), ("bcrypt", 0), ("tox", 0)]
)
def test_only_what_users_install_fails_the_audit(tmp_path, monkeypatch, capsys, name, exit_code):
    for package, lines in PACKAGES.items():
        folder = tmp_path / "lib/python3/site-packages" / f"{package}-1.dist-info"
        folder.mkdir(parents=True)
        (folder / "METADATA").write_text("\n".join([f"Name: {package}", *lines]))
    flaws = [{"id": "PYSEC-1", "fix_versions": []}]
    report = json.dumps({"dependencies": [{"name": name, "version": "1", "vulns": flaws}]})
    (tmp_path / "pip_audit.py").write_text(f"print({report!r})")
    monkeypatch.chdir(tmp_path)

    assert audit.main([str(tmp_path)]) == exit_code
    assert "PYSEC-1" in capsys.readouterr().out
