CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE users (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text NOT NULL UNIQUE, mood mood);
CREATE TABLE posts (id int PRIMARY KEY, author bigint NOT NULL REFERENCES users, tags text[] NOT NULL DEFAULT '{}');
