"""Gates as a job declares them: limits, circuit breakers and unique keys."""
