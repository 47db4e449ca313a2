-- 0010_steps, reversed. Unfinished jobs would run their steps again.

DROP TABLE pgjobs_messages;
DROP TABLE pgjobs_steps;
