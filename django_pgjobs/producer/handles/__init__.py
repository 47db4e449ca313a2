"""What an enqueue returns: handles that read a job's state, steps and output, or wait for it."""
