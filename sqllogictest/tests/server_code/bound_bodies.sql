CREATE TABLE item (id int PRIMARY KEY, name text)
CREATE FUNCTION add(a int, b int) RETURNS int LANGUAGE sql IMMUTABLE RETURN a + b
CREATE FUNCTION sign_of(a int) RETURNS text BEGIN ATOMIC SELECT CASE WHEN a < 0 THEN 'minus' ELSE 'plus' END; END; SELECT sign_of(-1)
CREATE FUNCTION store(text) RETURNS bigint BEGIN ATOMIC INSERT INTO item SELECT count(*), $1 FROM item; SELECT count(*) FROM item; END
CREATE FUNCTION names() RETURNS SETOF text BEGIN ATOMIC SELECT name FROM item ORDER BY id; END
CREATE PROCEDURE clear() BEGIN ATOMIC DELETE FROM item; END
CREATE PROCEDURE nothing() BEGIN ATOMIC END
SELECT add(1, 2), store('a'), store('b')
SELECT names()
SET search_path = ''; SELECT public.names(); RESET search_path
CALL clear(); CALL nothing(); SELECT count(*) FROM item
CREATE FUNCTION wrong() RETURNS int RETURN (SELECT 1 FROM missing)
CREATE FUNCTION wrong() RETURNS int RETURN now()
CREATE FUNCTION wrong(anyelement) RETURNS int RETURN 1
CREATE FUNCTION wrong() RETURNS int LANGUAGE plpgsql RETURN 1
CREATE FUNCTION wrong() RETURNS int LANGUAGE sql AS 'SELECT 1' RETURN 1
CREATE FUNCTION wrong() RETURNS void BEGIN ATOMIC CREATE TABLE t (); END -- by code
CREATE FUNCTION twice(a int) RETURNS int RETURN add(a, a)
SELECT twice(4), prosrc, prosqlbody IS NULL FROM pg_proc WHERE proname = 'twice'
CREATE FUNCTION size(a int) RETURNS int RETURN abs(a); SELECT pg_get_functiondef('size'::regproc)
DROP FUNCTION add
DROP TABLE item
DROP FUNCTION add CASCADE
DROP TABLE item CASCADE
SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace ORDER BY 1
-- Polymorphic parameters
CREATE FUNCTION holds(anycompatiblerange, anycompatible) RETURNS bool LANGUAGE sql AS 'SELECT $1 @> $2'
SELECT holds(numrange(1, 2), 1), holds(int4range(1, 2), 2::smallint)
SELECT holds(int4range(1, 2), 1.5)
CREATE FUNCTION wrong(anycompatible) RETURNS anycompatiblerange LANGUAGE sql AS 'SELECT NULL'
CREATE FUNCTION shown(anyelement DEFAULT 'a'::text) RETURNS text LANGUAGE sql AS 'SELECT $1::text'
SELECT shown(), shown(1)
