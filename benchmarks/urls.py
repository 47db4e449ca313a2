"""The streaming view of ``output``."""

from __future__ import annotations

from django.http import HttpRequest, StreamingHttpResponse
from django.urls import path

from django_pgjobs import aget_job


async def stream(request: HttpRequest, job_id: int) -> StreamingHttpResponse:
    """Stream a job's output."""
    return StreamingHttpResponse((await aget_job(job_id)).afollow_output())


urlpatterns = [path("<int:job_id>", stream)]
