"""What a handler sees and leaves behind in an attempt: context, progress, logs and errors."""
