-- The epochs that hold a long backlog while vacuum is held back.
--
-- Written by maintenance. They are below `jobs_epoch_low`, and get no new jobs. See docs/internals/vacuum.md.
CREATE TABLE kept_epochs (
    epoch  bigint NOT NULL,

    CONSTRAINT kept_epochs_pkey PRIMARY KEY (epoch)
);

-- Where claims start in the kept epochs.
--
-- Maintenance never updates a row. It writes all of them again under the next generation, so that reading them costs
-- the same however long vacuum is held back.
CREATE TABLE claim_floors (
    generation   bigint NOT NULL,
    epoch        bigint NOT NULL,
    tenant_id    bigint NOT NULL,
    claim_order  bigint NOT NULL,
    job_id       bigint NOT NULL,
    queue_name   text   NOT NULL,

    CONSTRAINT claim_floors_pkey PRIMARY KEY (generation, epoch, queue_name, tenant_id)
);
