"""Run one attempt: call its handler, and decide its outcome. Start reading at execution.py."""
