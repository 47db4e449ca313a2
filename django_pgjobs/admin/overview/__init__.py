"""Overview page: problems and their fixes, queues, errors, workers and schedules."""
