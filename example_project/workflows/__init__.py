"""Common workflows with durable steps, one per module. See docs/guide/durable-steps.md."""
