"""The app of the tests that run ``celery`` without ``-A``. The default app ignores Django."""

from __future__ import annotations

from celery import Celery

app = Celery()
