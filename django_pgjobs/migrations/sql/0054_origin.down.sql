-- Reverses 0054_origin.

DROP TABLE pgjobs_origin;
