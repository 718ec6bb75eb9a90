WITH RECURSIVE given (shown, key, floor, own) AS (SELECT $1::text, $2::text, $3::text, $4::boolean),
found AS (
  SELECT given.*, c.oid, c.relkind, c.relrowsecurity
  FROM given LEFT JOIN pg_catalog.pg_class c ON c.oid = pg_catalog.to_regclass(shown)
),
sound AS (SELECT * FROM found WHERE relkind IN ('r', 'p')),
-- The partitions store the rows, each with settings of its own.
family (oid) AS (
  SELECT oid FROM sound UNION SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN family f ON i.inhparent = f.oid
),
heirs AS (SELECT c.oid::regclass::text AS heir, c.relname, c.relpersistence FROM family JOIN pg_catalog.pg_class c USING (oid)),
-- A domain has the values of its base type.
typed (type, mod, required, generated) AS (
  SELECT atttypid, atttypmod, attnotnull, attgenerated <> ''
  FROM sound JOIN pg_catalog.pg_attribute ON attrelid = oid AND attname = floor AND attnum > 0 AND NOT attisdropped
  UNION ALL SELECT d.typbasetype, d.typtypmod, required OR d.typnotnull, generated
  FROM typed JOIN pg_catalog.pg_type d ON d.oid = type AND d.typtype = 'd'
),
kept AS (
  SELECT 'the column ' || floor || ' of ' || shown AS it, pg_catalog.format_type(type, mod) AS kind, required, generated
  FROM sound, typed JOIN pg_catalog.pg_type t ON t.oid = type AND t.typtype <> 'd'
),
-- Tokens have up to 16 digits.
sized AS (
  SELECT *, kind IN ('bigint', 'numeric') OR COALESCE(substring(kind, '^numeric\((\d+)')::int - substring(kind, ',(-?\d+)')::int >= 16, false) AS wide FROM kept
)
SELECT name || ' is off: a crash may lose commits that were acknowledged, and their floors; set it to on' AS fault, NULL AS trigger, NULL AS source, NULL AS tables
FROM unnest(ARRAY['synchronous_commit', 'fsync', 'full_page_writes']) AS name WHERE pg_catalog.current_setting(name) = 'off'
UNION ALL SELECT 'there is no table ' || shown || ' that this user may see: ' || CASE
    WHEN own AND shown = 'public.distlock_fence'
      THEN 'if distlock''s functions are installed, give the guard their table, such as distlock.distlock_fence; otherwise create the table'
    ELSE 'create it, or name its schema'
  END, NULL, NULL, NULL
FROM found WHERE oid IS NULL
UNION ALL SELECT shown || ' is a view or the like, and its rows are locked elsewhere: name the table behind it', NULL, NULL, NULL
FROM found WHERE relkind NOT IN ('r', 'p')
UNION ALL SELECT shown || ' has row security, which may hide floors: ALTER TABLE ' || shown || ' DISABLE ROW LEVEL SECURITY', NULL, NULL, NULL
FROM sound WHERE own AND relrowsecurity
UNION ALL SELECT shown || ' has no column ' || floor || ': add it as BIGINT NOT NULL DEFAULT 0', NULL, NULL, NULL
FROM sound WHERE NOT EXISTS (SELECT FROM kept)
UNION ALL SELECT CASE
    WHEN NOT wide THEN it || ' is ' || kind || ', which does not hold every token: change its type to BIGINT'
    WHEN generated THEN it || ' is generated, and stores no floor: make it BIGINT NOT NULL DEFAULT 0'
    ELSE it || ' may be NULL, which is no floor: make it NOT NULL DEFAULT 0'
  END, NULL, NULL, NULL
FROM sized WHERE generated OR NOT required OR NOT wide
UNION ALL SELECT shown || ' has no unique key on the column ' || key || ' alone: two rows could have two floors; add one', NULL, NULL, NULL
FROM sound WHERE NOT EXISTS (
  SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
  WHERE i.indrelid = sound.oid AND a.attname = key AND i.indisunique AND i.indisvalid AND i.indimmediate AND i.indnkeyatts = 1 AND i.indpred IS NULL)
UNION ALL SELECT 'the rule ' || rulename || ' of ' || shown || ' rewrites the guard''s statements: drop it', NULL, NULL, NULL
FROM sound JOIN pg_catalog.pg_rewrite r ON ev_class = sound.oid WHERE ev_type = '2' OR own AND rulename <> '_RETURN'
UNION ALL SELECT heir || ' is temporary or UNLOGGED, and a crash empties it: ALTER TABLE ' || heir || ' SET LOGGED', NULL, NULL, NULL
FROM heirs WHERE relpersistence <> 'p'
UNION ALL SELECT 'other tables inherit from ' || shown || ', where a key may be a second time: use partitions, which have one key together', NULL, NULL, NULL
FROM sound WHERE relkind = 'r' AND (SELECT COUNT(*) FROM heirs) > 1
-- A trigger is judged by its text. The table's are in the catalog for each partition too.
UNION ALL SELECT DISTINCT NULL, t.tgname::text, p.prosrc, (SELECT pg_catalog.string_agg(relname, pg_catalog.chr(10)) FROM heirs)
FROM family f JOIN pg_catalog.pg_trigger t ON t.tgrelid = f.oid JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
WHERE NOT t.tgisinternal AND t.tgenabled <> 'D'
