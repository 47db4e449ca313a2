"""An AI agent that revises its work for a stream of feedback."""

from __future__ import annotations

from functools import partial

from django_pgjobs import JobContext, job

from .services import call_api


@job
def write_article(context: JobContext, *, topic: str) -> None:
    """Revise a draft for each ``send("feedback", text, key=comment_id)``, until "publish"."""
    draft = context.step("draft", lambda: call_api("draft", topic))
    for turn in range(20):
        message = context.receive(f"review {turn}", on=["feedback", "publish"])
        if message.name == "publish":
            context.step("post", partial(call_api, "publish", draft))
            return
        draft = context.step(f"revise {turn}", partial(call_api, "revise", draft, message.value))
