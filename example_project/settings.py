"""Settings for the example shop. Server addresses come from environment variables.

``DATABASE_URL`` is required; ``make demo`` and ``make serve`` start a server when it is missing.
"""

from __future__ import annotations

from datetime import timedelta

import django
import environ

env = environ.Env()

SECRET_KEY = env.str("SECRET_KEY", default="the example shop has no secrets")
DEBUG = env.bool("DEBUG", default=True)
ALLOWED_HOSTS = ["127.0.0.1", "localhost", "testserver"]

DATABASES = {"default": env.db_url("DATABASE_URL")}
# A runaway query or a transaction left open must not block vacuum forever.
DATABASES["default"]["OPTIONS"] = {
    "options": "-c statement_timeout=5min -c idle_in_transaction_session_timeout=10min"
}
# For the web server, where each request would otherwise connect. A worker reuses its connections.
if env.bool("SHOP_CONNECTION_POOL", default=False):
    DATABASES["default"]["OPTIONS"]["pool"] = {"min_size": 4, "max_size": 20}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

INSTALLED_APPS = [
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "django.contrib.staticfiles",
    "django_pgjobs",
    "example_project.shop",
]

MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    # Shows the admin in German if the browser asks for it.
    "django.middleware.locale.LocaleMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "example_project.shop.middleware.remember_request",
]

ROOT_URLCONF = "example_project.urls"
WSGI_APPLICATION = "example_project.wsgi.application"
STATIC_URL = "static/"

TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ],
        },
    },
]

LANGUAGE_CODE = "en"
USE_TZ = True
TIME_ZONE = "UTC"

SMTP = {
    "host": env.str("EMAIL_HOST", default="127.0.0.1"),
    "port": env.int("EMAIL_PORT", default=2525),
    "timeout": 10,
}
if django.VERSION >= (6, 1):
    MAILERS = {
        "default": {"BACKEND": "django_pgjobs.mail.EmailBackend", "OPTIONS": {"using": "smtp"}},
        "smtp": {"BACKEND": "django.core.mail.backends.smtp.EmailBackend", "OPTIONS": SMTP},
    }
else:
    EMAIL_BACKEND = "django_pgjobs.mail.EmailBackend"
    EMAIL_HOST, EMAIL_PORT, EMAIL_TIMEOUT = SMTP["host"], SMTP["port"], SMTP["timeout"]
DEFAULT_FROM_EMAIL = "shop@shop.example"

# The intervals are short so that you can watch a crashed worker's jobs recover within seconds.
# In production, use the defaults.
PGJOBS = {
    "EMAIL_QUEUE": "email",
    "RELEASE": env.str("RELEASE", default=""),
    "META_PROCESSORS": ["example_project.shop.middleware.request_meta"],
    "TENANT_NAMES": "example_project.shop.models.merchant_names",
    # Set this to "parent" if OpenTelemetry is configured, for example by opentelemetry-instrument.
    "TRACING": env.str("SHOP_TRACING", default=None),
    "LEASE_DURATION": timedelta(seconds=6),
    "HEARTBEAT_INTERVAL": timedelta(seconds=2),
    "REAPER_INTERVAL": timedelta(seconds=1),
    "BACKOFF_BASE": timedelta(seconds=1),
    "POLL_INTERVAL": timedelta(milliseconds=200),
    "SHUTDOWN_TIMEOUT": timedelta(seconds=15),
}

# How long after an order the customer is asked for a review. A real shop would wait a week.
SHOP_REVIEW_DELAY = timedelta(seconds=3)
# How long an export takes, to simulate a large one.
SHOP_EXPORT_DURATION = timedelta(seconds=env.int("SHOP_EXPORT_SECONDS", default=3))
# Countries whose carrier does not respond, to simulate an outage.
SHOP_OFFLINE_CARRIERS = env.list("SHOP_OFFLINE_CARRIERS", default=[])
# The service that writes newsletters. `make serve` starts a mock.
SHOP_LLM_URL = env.str("SHOP_LLM_URL", default="")
# Whether to run jobs in the web process, so that you don't need a separate worker.
SHOP_EMBEDDED_WORKER = env.bool("SHOP_EMBEDDED_WORKER", default=False)
