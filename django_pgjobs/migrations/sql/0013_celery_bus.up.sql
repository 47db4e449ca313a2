-- 0013_celery_bus: Celery's commands, replies, events and Broadcast tasks.
--
-- Locks: none on existing tables.

-- Unlogged, because a message is only for the processes that are receiving when it is sent.
CREATE UNLOGGED TABLE pgjobs_celery_bus (
    exchange        text        NOT NULL,
    transaction_id  bigint      NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    position        integer     NOT NULL,
    routing_key     text        NOT NULL,
    -- The producer role can't set it.
    sender          text        NOT NULL DEFAULT current_user,
    sent_at         timestamptz NOT NULL DEFAULT statement_timestamp(),
    payload         text        NOT NULL,

    CONSTRAINT pgjobs_celery_bus_pkey PRIMARY KEY (exchange, transaction_id, position)
);

CREATE INDEX pgjobs_celery_bus_age ON pgjobs_celery_bus (sent_at);
