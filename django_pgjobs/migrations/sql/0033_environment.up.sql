-- 0033_environment: store which environment the jobs belong to.
--
-- Locks: no existing table.

CREATE TABLE pgjobs_environment (
    id    smallint NOT NULL DEFAULT 1,
    name  text     NOT NULL,

    CONSTRAINT pgjobs_environment_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_environment_id CHECK (id = 1),
    CONSTRAINT pgjobs_environment_name CHECK (name <> '')
);

-- Every worker reads it, even with the grants of an older release.
GRANT SELECT ON pgjobs_environment TO PUBLIC;
