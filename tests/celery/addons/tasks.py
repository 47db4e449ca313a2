"""The project's Celery app and tasks."""

from __future__ import annotations

import structlog
from celery import Celery
from celery_batches import Batches
from celery_once import QueueOnce
from celery_progress.backend import ProgressRecorder
from celery_singleton import Singleton
from django.conf import settings
from django_guid import get_guid
from django_structlog.celery.steps import DjangoStructLogInitStep
from opentelemetry import trace
from opentelemetry.instrumentation.celery import CeleryInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from redis import Redis

trace.set_tracer_provider(TracerProvider())
CeleryInstrumentor().instrument()

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.conf.ONCE = {"backend": "celery_once.backends.Redis", "settings": {"url": settings.REDIS_URL}}
app.steps["worker"].add(DjangoStructLogInitStep)
app.autodiscover_tasks()

redis = Redis.from_url(settings.REDIS_URL, socket_timeout=None)


def wait_for_release(name):
    assert redis.blpop([name], timeout=60)


@app.task(name="shop.add")
def add(x, y):
    return x + y


@app.task(name="shop.context")
def context():
    return {
        "structlog": structlog.contextvars.get_contextvars(),
        "guid": get_guid(),
        "trace": trace.get_current_span().get_span_context().trace_id,
    }


@app.task(name="shop.tick")
def tick(name):
    redis.incr(name)


@app.task(name="shop.export", bind=True)
def export(self):
    ProgressRecorder(self).set_progress(1, 4)
    wait_for_release("export")


@app.task(name="shop.count", base=Batches, flush_every=3, flush_interval=600)
def count(requests):
    redis.set("counted", sum(request.args[0] for request in requests))


@app.task(name="shop.once", base=QueueOnce)
def once():
    wait_for_release("once")


@app.task(name="shop.single", base=Singleton)
def single():
    wait_for_release("single")
