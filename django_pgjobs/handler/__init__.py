"""What a handler uses and produces during an attempt: context, progress, errors and steps."""
