-- 0054_origin: store which database the jobs run in, so that a copy can be recognized.
--
-- Locks: no existing table.

CREATE TABLE pgjobs_origin (
    id             smallint NOT NULL DEFAULT 1,
    cluster_id     text     NOT NULL,
    database_name  text     NOT NULL,
    storage_id     text     NOT NULL,

    CONSTRAINT pgjobs_origin_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_origin_id CHECK (id = 1)
);

-- Every worker reads it, even with the grants of an older release.
GRANT SELECT ON pgjobs_origin TO PUBLIC;
