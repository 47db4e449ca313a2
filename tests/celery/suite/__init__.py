"""Celery's own integration tests, unedited, against our worker: ``make celery-suite``."""
