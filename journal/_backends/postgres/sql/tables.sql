-- Tables. Times in bigint columns are nanoseconds since the epoch. Names are bytea because text cannot hold NUL.

CREATE TABLE header (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    journal_id text NOT NULL DEFAULT replace(gen_random_uuid()::text, '-', ''),
    created_at bigint NOT NULL DEFAULT extract(epoch FROM now()) * 1e9,
    schema_version integer NOT NULL,  -- the version of the routines and views, which is set once they are installed
    oldest_client integer NOT NULL,  -- the oldest schema version whose routines are still installed
    silent_after interval NOT NULL DEFAULT '20 seconds',  -- four missed heartbeats
    restored_at bigint NOT NULL DEFAULT 0,
    transfer_id text,  -- identifies the move or restore that is filling this schema
    -- The lineage. A change means that this may be a copy that lacks recent commits.
    object_ids text,
    system_id bigint,
    timeline text,
    format_version integer NOT NULL,  -- the format of the records and index rows
    level integer NOT NULL DEFAULT 0  -- a release must know this level of the format to open the journal
);
INSERT INTO header (schema_version, oldest_client, format_version) VALUES (0, 0, 8);  -- migrate.sql sets the rest

CREATE TABLE log (
    position bigint PRIMARY KEY,
    sequence bigint,  -- events only
    at bigint NOT NULL,
    checksum bigint NOT NULL,  -- CRC-32 of body
    digest bytea NOT NULL,  -- the hash chain
    kind text NOT NULL,
    phase text,
    stream bytea,  -- events only
    key bytea,  -- effects and steps only, as the command line shows it
    body bytea NOT NULL  -- MessagePack
);
CREATE INDEX log_by_stream ON log (stream, position) WHERE stream IS NOT NULL;
CREATE INDEX log_operations ON log (position) WHERE sequence IS NOT NULL;

-- The sorted map. A row without a value points to the log record at its position. Every effect leaves a dead row in a
-- range that is scanned often, so autovacuum must not wait for the default 20% of the table.
CREATE TABLE map (position bigint NOT NULL, key bytea PRIMARY KEY, value bytea)
WITH (autovacuum_vacuum_scale_factor = 0.01);

-- The results of each owner's recent batches, which make a resend idempotent. Rows are never updated, because a
-- frequently updated row becomes slow while an old snapshot is open.
CREATE TABLE receipts (
    at bigint NOT NULL UNIQUE,  -- strictly increasing, so the highest value identifies the journal's current state
    owner bigint,
    batch bigint,
    results bytea NOT NULL,
    PRIMARY KEY (owner, batch)
);

CREATE TABLE heartbeats (
    owner bigint PRIMARY KEY,
    host text NOT NULL,
    pid integer NOT NULL,
    process_start bigint NOT NULL,
    process_scope text NOT NULL,
    opened_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    seen_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    ended_at timestamptz,
    level integer NOT NULL DEFAULT 0  -- the highest level of the format that the owner knows
);
-- Finds the owners that may have expired. An index on seen_at would grow with every heartbeat.
CREATE INDEX heartbeats_by_age ON heartbeats (opened_at);

-- Key ranges that other owners must not change for a moment, so that a slow or distant owner does not starve.
CREATE TYPE key_range AS (low bytea, high bytea);  -- excludes high
CREATE TABLE reservations (
    owner bigint PRIMARY KEY,
    queued_at bigint NOT NULL,
    expires_at bigint NOT NULL,
    ranges key_range[] NOT NULL
);
CREATE INDEX reservations_by_expiry ON reservations (expires_at);

-- Always empty. Unlike an advisory lock, a table lock cannot be taken by a role that may only read.
CREATE TABLE writer_lock ();

-- Calling setval makes a commit wait for the write-ahead log. Unlike an insert, it works when the tables cannot grow.
CREATE SEQUENCE barriers;

CREATE SEQUENCE outbox_ids;
