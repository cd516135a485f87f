ALTER TABLE {item} RENAME TO goods; CREATE TABLE {app}.item (id text)
ALTER TABLE {item} RENAME TO p
ALTER TABLE {item} SET SCHEMA other
ALTER TABLE {part} RENAME TO "Part of it"
ALTER TABLE {item} RENAME a TO b; ALTER TABLE {item} RENAME label TO a
ALTER TABLE {item} RENAME id TO "order"
ALTER TABLE {part} RENAME k TO kind_id; ALTER TABLE {part} RENAME n TO k
ALTER TABLE {item} ADD item text DEFAULT 'x', ADD k int, ADD title text
ALTER TABLE {part} ADD a int DEFAULT 1000, ADD title text
ALTER TABLE {item} DROP spare
ALTER VIEW defs.star RENAME n TO amount
ALTER TABLE defs.rules RENAME a TO b; ALTER TABLE defs.rules RENAME "C" TO a; ALTER TABLE defs.rules RENAME at TO year
ALTER TABLE defs.tree RENAME a TO b; ALTER TABLE defs.tree RENAME n TO a
ALTER TYPE {pair} RENAME ATTRIBUTE b TO c; ALTER TYPE {pair} RENAME ATTRIBUTE a TO b
ALTER TYPE {pair} RENAME TO couple; ALTER TYPE {mood} SET SCHEMA other
ALTER TYPE {mood} RENAME VALUE 'ok' TO 'fine'; ALTER TYPE {mood} RENAME TO temper
ALTER SEQUENCE {counter} RENAME TO tally; ALTER SEQUENCE defs.defaults_id_seq RENAME TO ids
ALTER SEQUENCE {counter} SET SCHEMA other
ALTER FUNCTION {twice} RENAME TO doubled; ALTER ROLE clerk RENAME TO agent
ALTER SCHEMA app RENAME TO shop; CREATE SCHEMA app
CREATE FUNCTION overloads.lower(varchar) RETURNS text LANGUAGE sql AS $$SELECT 'taken'$$; CREATE FUNCTION overloads.cardinality(int[]) RETURNS int LANGUAGE sql AS 'SELECT -1'; SET search_path = overloads, {app}
SET search_path = ''
SET search_path = other, defs, overloads
SET timezone = 'Pacific/Honolulu'
SET datestyle = 'SQL, DMY'; SET intervalstyle = iso_8601
SET datestyle = 'ISO, YMD'; SET intervalstyle = sql_standard
