CREATE TABLE book (id int, "the title" text, "xml:id" char(3), note xml)
INSERT INTO book VALUES (1, 'A <"tale"> & é', 'a', '<b>x</b>'), (2, NULL, NULL, NULL)
SELECT xmlelement(NAME book, xmlattributes(id, "the title", book."xml:id", note AS "a:b_x"), "the title", note) FROM book ORDER BY id
SELECT xmlelement(NAME "1 a"), xmlelement(NAME a, ''), xmlelement(NAME a, NULL), xmlelement(NAME a, xmlattributes(E'1\t2\r\n' AS b), E'1\t2\r\n')
SELECT xmlelement(NAME a, true, 1.50, date '2020-02-03', timestamp '2020-02-03 04:05:06.7', ARRAY['<', NULL, 'b'], ROW(1, '<'), interval '1 day')
SET timezone = 'Asia/Kolkata'; SELECT xmlelement(NAME a, xmlattributes(timestamptz '2020-02-03 04:05:06+00' AS at, false AS b))
SELECT xmlelement(NAME a, repeat('abc', 40)::bytea)
SET xmlbinary = hex; SELECT xmlelement(NAME a, '\xab01'::bytea)
SELECT xmlelement(NAME a, date 'infinity')
SELECT xmlelement(NAME a, xmlattributes(1))
SELECT xmlelement(NAME a, xmlattributes(1 AS b, 2 AS b))
SELECT xmlforest(id, "the title", note AS n), xmlforest(note) FROM book ORDER BY id
SELECT xmlforest(1)
SELECT xmlelement(NAME shelf, xmlagg(xmlelement(NAME book, xmlforest(id)) ORDER BY id DESC)) FROM book
SELECT xmlpi(NAME php), xmlpi(NAME php, '  echo 1;'), xmlpi(NAME php, NULL), xmlpi(NAME "xml-stylesheet", '')
SELECT xmlpi(NAME "XmL")
SELECT xmlpi(NAME a, 'b?>')
SELECT xmlroot('<a/>', VERSION '1.1'), xmlroot('<a/>', VERSION NO VALUE), xmlroot('<a/>', VERSION NO VALUE, STANDALONE YES), xmlroot(NULL, VERSION '1.0')
SELECT xmlroot(x, VERSION NO VALUE), xmlroot(x, VERSION '1.0', STANDALONE NO VALUE), xmlroot(x, VERSION '1.0', STANDALONE NO) FROM (VALUES ('<?xml version="1.1" standalone="yes"?><a/>'::xml)) AS own (x)
CREATE TABLE named AS SELECT xmlelement(NAME a), xmlforest(1 AS a), xmlpi(NAME a), xmlroot('<a/>', VERSION '1.0'), xmlconcat('<a/>'), xmlparse(CONTENT 'a'), xml '<a/>' IS DOCUMENT
SELECT attname FROM pg_attribute WHERE attrelid = 'named'::regclass AND attnum > 0 ORDER BY attnum
CREATE TABLE page (a xml DEFAULT xmlelement(NAME "a b", xmlattributes(1 AS id), 'x', xmlforest(2 AS n)), b xml DEFAULT xmlroot(xmlconcat(xmlpi(NAME p, 'v'), '<a/>'), VERSION NO VALUE, STANDALONE YES))
INSERT INTO page DEFAULT VALUES RETURNING *
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'page'::regclass AND adnum = 2
CREATE VIEW tagged AS SELECT id, xmlelement(NAME book, xmlattributes(id), xmlforest(book.note)) AS body FROM book
ALTER TABLE book RENAME id TO number
ALTER TABLE book RENAME note TO remark
SELECT * FROM tagged ORDER BY id
SELECT pg_get_viewdef('tagged') ~ 'number AS id\).*remark AS note\)'
