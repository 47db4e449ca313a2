"""Run Celery's tasks as jobs."""
