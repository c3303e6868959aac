-- Views for reports. A view can show a commit a moment before it is durable.
--
-- A migration replaces these objects without dropping them, because users may have views that depend on them.
-- `schema.py` replaces a subscript such as `OperationRecord.actor` with the number of that field.
--
-- A view runs with its reader's planner settings. With wrong statistics, a plain join can read one table again for each
-- row of the other. The views use lateral subqueries instead, which LIMIT or OFFSET keeps from becoming joins.

-- Decode UTF-8. Text that contains NUL is shown with octal escapes.
CREATE OR REPLACE FUNCTION :schema.to_text(data bytea) RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN position(E'\\x00'::bytea IN data) = 0 THEN convert_from(data, 'UTF8') ELSE encode(data, 'escape') END;

CREATE OR REPLACE FUNCTION :schema.to_bigint(data bytea) RETURNS bigint LANGUAGE sql IMMUTABLE
RETURN ('x' || lpad(encode(data, 'hex'), 16, '0'))::bit(64)::bigint;

CREATE OR REPLACE FUNCTION :schema.to_time(nanoseconds bigint) RETURNS timestamptz LANGUAGE sql IMMUTABLE
RETURN to_timestamp(nanoseconds / 1e9);

-- Split a record, a MessagePack array, into its tag and its fields. Numbers stay big-endian, and a nested array stays
-- encoded.
CREATE OR REPLACE FUNCTION :schema.unpack(stored bytea) RETURNS bytea[] LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    body bytea := stored || '';  -- decompresses it once
    done integer := CASE get_byte(body, 0) WHEN 220 THEN 3 WHEN 221 THEN 5 ELSE 1 END;
    marker integer;
    prefix integer;
    size integer;
    nested_at integer;
    nested integer := 0;  -- the values that the current field still lacks
    fields bytea[];
BEGIN
    WHILE done < length(body) LOOP
        marker := get_byte(body, done);
        IF nested > 0 THEN
            nested := nested - 1;
        ELSE
            nested_at := CASE WHEN marker BETWEEN 144 AND 159 OR marker IN (220, 221) THEN done END;
        END IF;
        IF marker BETWEEN 144 AND 159 THEN  -- fixarray
            prefix := 1;
            size := 0;
            nested := nested + marker - 144;
        ELSIF marker IN (220, 221) THEN  -- array
            prefix := 1 + (2 << (marker - 220));
            size := 0;
            nested := nested + :schema.to_bigint(substr(body, done + 2, prefix - 1));
        ELSIF marker BETWEEN 160 AND 191 THEN  -- fixstr
            prefix := 1;
            size := marker - 160;
        ELSIF marker BETWEEN 204 AND 211 THEN  -- uint, int
            prefix := 1;
            size := 1 << (marker % 4);
        ELSIF marker IN (196, 197, 198, 217, 218, 219) THEN  -- bin, str
            prefix := 1 + (1 << (marker - CASE WHEN marker < 217 THEN 196 ELSE 217 END));
            size := :schema.to_bigint(substr(body, done + 2, prefix - 1));
        ELSE  -- fixint, bool, nil
            prefix := 0;
            size := 1;
        END IF;
        IF nested_at IS NULL THEN
            fields := array_append(fields, CASE WHEN marker <> 192 THEN substr(body, done + prefix + 1, size) END);
        ELSIF nested = 0 THEN
            fields := array_append(fields, substr(body, nested_at + 1, done + prefix + size - nested_at));
        END IF;
        done := done + prefix + size;
    END LOOP;
    RETURN fields;
END $$;

CREATE OR REPLACE VIEW :schema.operations AS
SELECT position, :schema.to_time(at) AS at, :schema.to_text(stream) AS stream,
    :schema.to_bigint(field[OperationRecord.epoch]) AS epoch,
    sequence, :schema.to_text(field[OperationRecord.op_id]) AS op_id,
    :schema.to_text(field[OperationRecord.actor]) AS actor,
    :schema.to_text(nullif(field[OperationRecord.payload], ''))::json AS data,
    :schema.to_text(nullif(field[OperationRecord.metadata], ''))::json AS metadata
FROM :schema.log, :schema.unpack(body) AS field WHERE sequence IS NOT NULL;
COMMENT ON VIEW :schema.operations IS 'The operations of all epochs. The column data is null after compaction.';

CREATE OR REPLACE VIEW :schema.effect_events AS
SELECT position, :schema.to_time(at) AS at, :schema.to_text(key) AS key, phase,
    :schema.to_bigint(field[StoredEffectEvent.attempts]) AS attempt,
    (ARRAY['at_most_once', 'idempotent'])[:schema.to_bigint(field[StoredEffectEvent.guarantee])] AS guarantee,
    (ARRAY['run', 'reconcile', 'resolve'])[:schema.to_bigint(field[StoredEffectEvent.via])] AS via,
    :schema.to_text(nullif(field[StoredEffectEvent.proof], ''))::json AS proof,
    :schema.to_text(field[StoredEffectEvent.reason]) AS reason,
    :schema.to_text(field[StoredEffectEvent.error]) AS error,
    lpad(encode(nullif(field[StoredEffectEvent.owner], E'\\x00'), 'hex'), 16, '0') AS owner,
    :schema.to_time(:schema.to_bigint(field[StoredEffectEvent.first_at])) AS first_at
FROM :schema.log, :schema.unpack(body) AS field WHERE kind = 'durability/effect';
COMMENT ON VIEW :schema.effect_events IS 'The history of all effects. A tuple key is shown as a JSON array.';

-- This does not use effect_events, so that a condition on the key or the phase applies before a record is unpacked.
CREATE OR REPLACE VIEW :schema.effects AS
SELECT :schema.to_text(log.key) AS key,
    (ARRAY['at_most_once', 'idempotent'])[:schema.to_bigint(field[StoredEffectEvent.guarantee])] AS guarantee,
    CASE phase WHEN 'released' THEN 'intent' ELSE phase END AS phase,
    :schema.to_bigint(field[StoredEffectEvent.attempts]) AS attempts,
    :schema.to_time(:schema.to_bigint(field[StoredEffectEvent.first_at])) AS first_at,
    :schema.to_time(at) AS last_at,
    :schema.to_text(nullif(field[StoredEffectEvent.proof], ''))::json AS proof,
    (ARRAY['run', 'reconcile', 'resolve'])[:schema.to_bigint(field[StoredEffectEvent.via])] AS via,
    :schema.to_text(field[StoredEffectEvent.reason]) AS reason,
    :schema.to_text(field[StoredEffectEvent.error]) AS error,
    lpad(encode(nullif(field[StoredEffectEvent.owner], E'\\x00'), 'hex'), 16, '0') AS owner,
    map.position
FROM :schema.map, LATERAL (SELECT * FROM :schema.log WHERE position = map.position LIMIT 1) AS log,
    :schema.unpack(body) AS field
WHERE (map.key >= E'\\x30' AND map.key < E'\\x31' OR map.key >= E'\\x70' AND map.key < E'\\x71')  -- EFFECTS and OPEN
    AND kind = 'durability/effect' AND phase <> 'cleared';
COMMENT ON VIEW :schema.effects IS 'The current record of each effect.';

-- A commit counts as a heartbeat. After a server start, owners get the full period to reconnect.
CREATE OR REPLACE VIEW :schema.liveness AS
SELECT owner, host, pid, process_start, process_scope, opened_at, seen_at, ended_at, last_seen_at, CASE
    WHEN ended_at IS NOT NULL THEN 'ended'
    WHEN greatest(last_seen_at, pg_postmaster_start_time()) > clock_timestamp() - silent_after THEN 'alive'
    ELSE 'silent' END AS status
FROM :schema.header, :schema.heartbeats, greatest(seen_at, (
    SELECT :schema.to_time(at) FROM :schema.receipts WHERE owner = heartbeats.owner ORDER BY batch DESC LIMIT 1
)) AS last_seen_at;

CREATE OR REPLACE VIEW :schema.owners AS
SELECT lpad(to_hex(owner), 16, '0') AS owner, host, pid, status, opened_at, last_seen_at, ended_at
FROM :schema.liveness;
COMMENT ON VIEW :schema.owners IS 'The handles that were opened for writing. The status is alive, silent or ended.';
