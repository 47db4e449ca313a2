"""pretix's own settings, with the transport. Its options come from environment variables."""

from __future__ import annotations

import os
from importlib import import_module
from urllib.parse import urlsplit

_url = urlsplit(os.environ["DATABASE_URL"])
os.environ.update(
    PRETIX_CELERY_BROKER="pgjobs://",
    PRETIX_CELERY_BACKEND="django_pgjobs.celery:ResultBackend",
    PRETIX_DATABASE_BACKEND="postgresql",
    PRETIX_DATABASE_HOST=_url.hostname or "",
    PRETIX_DATABASE_PORT=str(_url.port),
    PRETIX_DATABASE_NAME=_url.path[1:],
    PRETIX_DATABASE_USER=_url.username or "",
    PRETIX_DATABASE_PASSWORD=_url.password or "",
    PRETIX_PRETIX_URL="http://testserver",
    # It would call three central banks. The setting for the update check is in the database.
    PRETIX_PRETIX_ECB_RATES="off",
)
_pretix = import_module("pretix.settings")
globals().update({name: value for name, value in vars(_pretix).items() if name.isupper()})

INSTALLED_APPS = [*_pretix.INSTALLED_APPS, "django_pgjobs"]

EMAIL_BACKEND = EMAIL_CUSTOM_SMTP_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = f"{_pretix.DATA_DIR}/mail"
ADMINS = [("Admin", "admin@example.com")]

# Create pretix's tables from its models, which saves hundreds of migrations.
MIGRATION_MODULES = dict.fromkeys(
    label
    for app in _pretix.INSTALLED_APPS
    for label in (app.rpartition(".")[2], app.replace(".", ""))
)
