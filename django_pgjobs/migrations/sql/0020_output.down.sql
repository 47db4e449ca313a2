-- 0020_output, reversed. The output of all jobs is lost.

DROP TABLE pgjobs_output;
