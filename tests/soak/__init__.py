"""One worker runs the mix of ``jobs``, and ``growth`` judges the samples of its memory."""
