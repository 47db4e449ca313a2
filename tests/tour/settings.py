"""A project with every package at once. The caches and audit logs are set to cover our models."""

from __future__ import annotations

import os
from pathlib import Path

import environ
import structlog

FOLDER = Path(os.environ["TOUR_FOLDER"])

SECRET_KEY = "tour"
ALLOWED_HOSTS = ["testserver"]
ROOT_URLCONF = "tests.tour.shop.urls"
STATIC_URL = "static/"
MEDIA_ROOT = FOLDER / "media"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
EMAIL_BACKEND = "django.core.mail.backends.dummy.EmailBackend"
LANGUAGE_CODE = "en"
LANGUAGES = [("en", "English"), ("de", "German")]
# The scenarios create them, in FOLDER.
MIGRATION_MODULES = {"shop": "shop_migrations"}

INSTALLED_APPS = [
    "cachalot",
    "django_pgjobs",
    "modeltranslation",
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.messages",
    "django.contrib.sessions",
    "django.contrib.staticfiles",
    "auditlog",
    "axes",
    "cacheops",
    "constance",
    "dbbackup",
    "debug_toolbar",
    "django_extensions",
    "django_prometheus",
    "django_structlog",
    "easyaudit",
    "guardian",
    "import_export",
    "pgactivity",
    "pghistory",
    "pglock",
    "pgtrigger",
    "polymorphic",
    "reversion",
    "silk",
    "simple_history",
    "zeal",
    "tests.tour.shop",
    "django_cleanup.apps.CleanupConfig",
]
MIDDLEWARE = [
    "django_prometheus.middleware.PrometheusBeforeMiddleware",
    "silk.middleware.SilkyMiddleware",
    "debug_toolbar.middleware.DebugToolbarMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "auditlog.middleware.AuditlogMiddleware",
    "django_structlog.middlewares.RequestMiddleware",
    "easyaudit.middleware.easyaudit.EasyAuditMiddleware",
    "pgactivity.middleware.ActivityMiddleware",
    "pghistory.middleware.HistoryMiddleware",
    "reversion.middleware.RevisionMiddleware",
    "simple_history.middleware.HistoryRequestMiddleware",
    "zeal.middleware.zeal_middleware",
    "axes.middleware.AxesMiddleware",
    "django_prometheus.middleware.PrometheusAfterMiddleware",
]
AUTHENTICATION_BACKENDS = [
    "axes.backends.AxesStandaloneBackend",
    "django.contrib.auth.backends.ModelBackend",
    "guardian.backends.ObjectPermissionBackend",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]

DATABASES = {"default": environ.Env().db(engine="django_prometheus.db.backends.postgresql")}
if GDAL_LIBRARY_PATH := os.environ.get("GDAL_LIBRARY_PATH"):
    GEOS_LIBRARY_PATH = os.environ["GEOS_LIBRARY_PATH"]
    INSTALLED_APPS += ["django.contrib.gis"]
    DATABASES["default"]["ENGINE"] = "django.contrib.gis.db.backends.postgis"
# It has no tables, so any read from it fails.
DATABASES["replica"] = {**DATABASES["default"], "NAME": "postgres", "TEST": {"MIRROR": "default"}}


class ReplicaRouter:
    def db_for_read(self, model, **hints):
        return "replica" if model._meta.app_label == "django_pgjobs" else None


DATABASE_ROUTERS = [ReplicaRouter()]
CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": f"unix://{FOLDER}/redis.sock",
    }
}
STORAGES = {
    "default": {"BACKEND": "django.core.files.storage.FileSystemStorage"},
    "dbbackup": {"BACKEND": "django.core.files.storage.FileSystemStorage"},
    "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"},
}
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "formatters": {
        "structlog": {
            "()": structlog.stdlib.ProcessorFormatter,
            "processor": structlog.dev.ConsoleRenderer(colors=False),
            "foreign_pre_chain": [structlog.stdlib.add_log_level, structlog.stdlib.ExtraAdder()],
        }
    },
    "handlers": {"console": {"class": "logging.StreamHandler", "formatter": "structlog"}},
    "root": {"handlers": ["console"], "level": "INFO"},
}

AUDITLOG_INCLUDE_ALL_MODELS = True
AUDITLOG_EXCLUDE_TRACKING_MODELS = ["contenttypes", "auth", "easyaudit", "sessions", "silk"]
CACHEOPS = {"*.*": {"ops": "all", "timeout": 3600}, "migrations.*": None, "silk.*": None}
CACHEOPS_REDIS = CACHES["default"]["LOCATION"]
CONSTANCE_BACKEND = "constance.backends.database.DatabaseBackend"
CONSTANCE_CONFIG = {"TITLE": ("Shipped", "The title of a shipped order")}
DBBACKUP_DATABASES = ["default"]
DEBUG_TOOLBAR_CONFIG = {"SHOW_TOOLBAR_CALLBACK": lambda request: True, "IS_RUNNING_TESTS": False}
DEBUG_TOOLBAR_PANELS = ["debug_toolbar.panels.sql.SQLPanel"]
DJANGO_EASY_AUDIT_PROPAGATE_EXCEPTIONS = True
DJANGO_EASY_AUDIT_UNREGISTERED_CLASSES_EXTRA = [
    "auditlog.LogEntry",
    "silk.Request",
    "silk.Response",
    "silk.SQLQuery",
]
# Other packages repeat these reads. For example, cacheops reads any row again before it is saved.
ZEAL_ALLOWLIST = [
    {"model": "contenttypes.ContentType"},
    {"model": "django_pgjobs.TenantConfig", "field": "get()"},
]
