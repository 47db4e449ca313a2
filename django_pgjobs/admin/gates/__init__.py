"""Admin pages for gates: limits, circuit breakers and batches."""
