"""The site's job. ``enqueue`` is the call that its queue has for it."""

from __future__ import annotations

from django.apps import apps

from ..django_settings import peer

match peer:
    case "django-pgjobs":
        from django_pgjobs import job

        declare, method = job, "enqueue"
    case "celery":
        from celery import Celery

        app = Celery("shop")
        app.config_from_object("django.conf:settings", namespace="CELERY")
        declare, method = app.task, "delay"
    case "dramatiq":
        from dramatiq import actor

        declare, method = actor, "send"
    case "huey":
        from huey.contrib.djhuey import db_task

        declare, method = db_task(), "__call__"
    case "rq":
        from django_rq import job

        declare, method = job, "delay"
    case "procrastinate":
        from procrastinate.contrib.django import app

        declare, method = app.task, "defer"
    case "django-tasks-db" | "django-ox":
        from django.tasks import task

        declare, method = task, "enqueue"


@declare
def save_order(*, order_id: int) -> None:
    """Read a row and save it."""
    # Celery imports this module before it sets up Django.
    apps.get_model("benchmarks.Order").read_and_save(order_id)


enqueue = getattr(save_order, method)
