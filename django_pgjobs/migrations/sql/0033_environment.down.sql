-- Reverses 0033_environment.

DROP TABLE pgjobs_environment;
