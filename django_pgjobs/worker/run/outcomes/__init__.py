"""Turn a handler's return or exception into an outcome, and report it once it is recorded."""
