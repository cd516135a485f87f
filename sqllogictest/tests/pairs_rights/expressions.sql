-- One expression a line. Each is 1 for a role with the privileges of `keeper`.

-- Functions
definer()
inlined()
relay()

-- Tables and columns
reader()
(SELECT id FROM secret)
(SELECT id FROM invoked)
(SELECT hidden FROM partly)

-- Sequences
least(nextval('counter'), 1)::int

-- Schemas
closed.f()
(SELECT id FROM closed.t)
1::closed.number
('closed.t'::regclass::oid > 0)::int
length('a' COLLATE closed.bytes)
closed.exist('a=>b', 'a')::int

-- A type, whose USAGE only definitions need
1::private_number
