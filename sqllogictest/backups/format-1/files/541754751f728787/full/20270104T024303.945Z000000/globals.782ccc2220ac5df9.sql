SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET default_transaction_read_only = off;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SET intervalstyle = postgres;
SET xmloption = content;
SET search_path = '';
SET check_function_bodies = off;
SET client_min_messages = warning;

CREATE ROLE keeper WITH NOSUPERUSER INHERIT NOCREATEROLE NOCREATEDB LOGIN NOREPLICATION NOBYPASSRLS PASSWORD 'SCRAM-SHA-256$4096:n69suprsgluR2SuiqVPK+A==$gZUiuebSjXF4aDlCN1kCXYh90wdWtSuipqBaV0igAxI=:CaCnfygPBzekPiB0yB6tmGszLFYNCdTUJV0WiezflpU=';

CREATE ROLE readers WITH NOSUPERUSER INHERIT NOCREATEROLE NOCREATEDB NOLOGIN NOREPLICATION NOBYPASSRLS;

GRANT readers TO keeper GRANTED BY postgres;

CREATE DATABASE types WITH TEMPLATE = template0 ENCODING = 'UTF8' LC_COLLATE = 'C.UTF-8' LC_CTYPE = 'C.UTF-8';

ALTER DATABASE types OWNER TO postgres;

GRANT CREATE ON DATABASE types TO keeper;

ALTER ROLE keeper IN DATABASE types SET work_mem TO '8MB';
