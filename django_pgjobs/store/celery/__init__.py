"""Statements for Celery's tasks, results and control messages."""
