CREATE EXTENSION unaccent
SELECT * FROM ts_token_type('default')
CREATE TEXT SEARCH CONFIGURATION fr (COPY = french)
CREATE TEXT SEARCH CONFIGURATION fr (COPY = pg_catalog.french)
CREATE TABLE page (id int PRIMARY KEY, body text); INSERT INTO page VALUES (1, 'Les Hôtels de la Mer'), (2, 'un hotel')
CREATE INDEX by_words ON page USING gin (to_tsvector('fr', body))
ALTER TEXT SEARCH CONFIGURATION fr ALTER MAPPING FOR hword, hword_part, word WITH unaccent, french_stem
REINDEX INDEX by_words
SELECT id, to_tsvector('fr', body), ts_headline('fr', body, to_tsquery('fr', 'hotels')) FROM page WHERE to_tsvector('fr', body) @@ websearch_to_tsquery('fr', 'Hôtel') ORDER BY id
CREATE TEXT SEARCH DICTIONARY all_stems (TEMPLATE = snowball, LANGUAGE = english)
CREATE TEXT SEARCH DICTIONARY stops (TEMPLATE = pg_catalog.simple, STOPWORDS = english, ACCEPT = false)
SELECT ts_lexize('all_stems', 'The'), ts_lexize('stops', 'The'), ts_lexize('stops', 'Cats'), ts_lexize('unaccent', 'é'), ts_lexize('unaccent', 'e')
CREATE TEXT SEARCH CONFIGURATION own (PARSER = pg_catalog."default")
SELECT to_tsvector('own', 'nothing is mapped')
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR asciiword WITH stops, all_stems
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR asciiword WITH simple
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR email, uint, float, url_path, hword_asciipart, numhword, file, tag WITH simple
SELECT to_tsvector('own', 'The cats été a@b.org 12 -3 1.5 1.5e3 1.2.3 b.org/x.html well-known x-1a /usr/bin <b> &amp; r2d2 dogs')
ALTER TEXT SEARCH CONFIGURATION own ALTER MAPPING REPLACE all_stems WITH simple
ALTER TEXT SEARCH CONFIGURATION own DROP MAPPING FOR email, tag
ALTER TEXT SEARCH CONFIGURATION own DROP MAPPING FOR email
ALTER TEXT SEARCH CONFIGURATION own DROP MAPPING IF EXISTS FOR email
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR verb WITH simple
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR word WITH missing
SET default_text_search_config = 'public.own'; SELECT to_tsvector('The cats a@b.org 7'), get_current_ts_config(), 'the cats' @@ 'cats'::text; RESET default_text_search_config
SELECT maptokentype, mapseqno, mapdict::regdictionary FROM pg_ts_config_map WHERE mapcfg = 'own'::regconfig ORDER BY 1, 2
SELECT dictname, tmplname, dictinitoption, pg_ts_dict_is_visible(d.oid) FROM pg_ts_dict d JOIN pg_ts_template t ON t.oid = dicttemplate WHERE dictname IN ('stops', 'all_stems') ORDER BY 1
CREATE TEXT SEARCH CONFIGURATION wrong (COPY = missing)
CREATE TEXT SEARCH CONFIGURATION wrong (PARSER = default, COPY = english)
CREATE TEXT SEARCH DICTIONARY wrong (TEMPLATE = snowball)
CREATE TEXT SEARCH DICTIONARY wrong (TEMPLATE = simple, colour = red)
CREATE TEXT SEARCH DICTIONARY wrong (TEMPLATE = snowball, LANGUAGE = klingon)
ALTER TEXT SEARCH CONFIGURATION own RENAME TO fr
CREATE SCHEMA apart; ALTER TEXT SEARCH CONFIGURATION fr SET SCHEMA apart; ALTER TEXT SEARCH CONFIGURATION apart.fr RENAME TO french
COMMENT ON TEXT SEARCH CONFIGURATION apart.french IS 'without accents'
SELECT pg_get_indexdef('by_words'::regclass), obj_description('apart.french'::regconfig, 'pg_ts_config')
DROP FUNCTION own
DROP TEXT SEARCH DICTIONARY stops
DROP TEXT SEARCH CONFIGURATION apart.french
DROP EXTENSION unaccent
CREATE ROLE guest; SET ROLE guest; ALTER TEXT SEARCH CONFIGURATION own DROP MAPPING FOR uint
RESET ROLE
DROP TEXT SEARCH DICTIONARY stops CASCADE
DROP TEXT SEARCH CONFIGURATION apart.french CASCADE
DROP TEXT SEARCH CONFIGURATION IF EXISTS own
