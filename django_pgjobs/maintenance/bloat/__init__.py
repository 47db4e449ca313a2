"""Keep claims fast while dead rows pile up. See docs/internals/vacuum.md."""
