"""pgcli reads the catalog for its completions, and has its own versions of psql's backslash commands."""

import os

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial.main import PGSpecial
from prompt_toolkit.document import Document

executor = PGExecute(dsn=os.environ["DATABASE_URL"])


def run(statement: str) -> str:
    """The rows and the status of each result, as text."""
    results = executor.run(statement, PGSpecial())
    return str([(list(rows or []), status) for _, rows, _, status, *_ in results])


run("CREATE TABLE authors (id int PRIMARY KEY, surname text)")
run("CREATE TABLE books (id serial PRIMARY KEY, author_id int REFERENCES authors)")
run("CREATE VIEW shelf AS SELECT id FROM books; CREATE DOMAIN isbn AS text; CREATE EXTENSION citext")

completer = PGCompleter()
for refresh in CompletionRefresher.refreshers.values():
    refresh(completer, executor)
for typed, offered in (
    ("SELECT * FROM she", "shelf"),
    ("SELECT * FROM authors WHERE surn", "surname"),
    ("SELECT * FROM books JOIN ", "authors ON authors.id = books.author_id"),
    ("SELECT pg_catalog.jsonb_pret", "jsonb_pretty()"),
):
    completions = [completion.text for completion in completer.get_completions(Document(typed), None)]
    assert offered in completions, (typed, completions)

for command, shown in (
    (r"\l", os.environ["PGDATABASE"]),
    (r"\dn", "public"),
    (r"\du", os.environ["PGUSER"]),
    (r"\dt+", "authors"),
    (r"\di", "books_pkey"),
    (r"\ds", "books_id_seq"),
    (r"\dD", "isbn"),
    (r"\dx", "citext"),
    (r"\dp", "shelf"),
    (r"\df jsonb_pretty", "jsonb"),
    (r"\d+ books", "FOREIGN KEY (author_id) REFERENCES authors(id)"),
    (r"\d+ shelf", "SELECT"),
):
    assert shown in run(command), (command, run(command))
