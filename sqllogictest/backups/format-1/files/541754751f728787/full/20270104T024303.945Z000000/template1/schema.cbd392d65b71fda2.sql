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

-- The rows are loaded here.
