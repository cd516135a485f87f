"""Alembic generates migrations from SQLAlchemy models. Each applies, leaves no difference, and reverts."""

import os

import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from sqlalchemy.dialects import postgresql as pg
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship, selectinload


class Base(DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "authors"
    __table_args__ = {"comment": "people who write"}
    id: Mapped[int] = mapped_column(sa.Identity(), primary_key=True)
    email: Mapped[str] = mapped_column(sa.String(80), unique=True)
    profile: Mapped[dict[str, str]] = mapped_column(pg.JSONB, server_default="{}")
    books: Mapped[list["Book"]] = relationship(order_by="Book.title")


class Book(Base):
    __tablename__ = "books"
    __table_args__ = (
        sa.CheckConstraint("pages > 0", name="has_pages"),
        sa.Index("books_title", sa.func.lower(sa.column("title")), postgresql_where=sa.text("pages > 10")),
        sa.Index("books_tags", "tags", postgresql_using="gin"),
    )
    id: Mapped[int] = mapped_column(primary_key=True)
    author_id: Mapped[int] = mapped_column(sa.ForeignKey("authors.id", ondelete="CASCADE"), index=True)
    title: Mapped[str] = mapped_column(sa.Text)
    pages: Mapped[int] = mapped_column(server_default="1")
    state: Mapped[str] = mapped_column(sa.Enum("draft", "out", name="state"), server_default="draft")
    tags: Mapped[list[str] | None] = mapped_column(pg.ARRAY(sa.Text))


engine = sa.create_engine(os.environ["DATABASE_URL"].replace("postgresql", "postgresql+psycopg", 1))
config = Config(attributes={"engine": engine, "metadata": Base.metadata})
command.init(Config("alembic.ini"), "migrations")
os.replace("env.py", "migrations/env.py")
config.set_main_option("script_location", "migrations")


def migrate() -> None:
    command.revision(config, autogenerate=True)
    command.upgrade(config, "head")
    command.check(config)


migrate()
with Session(engine) as session:
    books = [Book(title=f"part {i}", tags=["saga"]) for i in range(3)]
    session.add_all([Author(email="a@example.com", books=books), Author(email="b@example.com")])
    session.commit()
    upsert = pg.insert(Author).values(email="a@example.com")
    session.execute(upsert.on_conflict_do_update(index_elements=["email"], set_={"profile": {"city": "Oslo"}}))
    query = sa.select(Author).where(Author.profile["city"].astext == "Oslo").options(selectinload(Author.books))
    assert [book.title for book in session.scalars(query).one().books] == ["part 0", "part 1", "part 2"]
    session.commit()

Book.__table__.c.pages.type = sa.BigInteger()
Book.__table__.append_column(sa.Column("sold", sa.Integer, nullable=False, server_default="0", index=True))
migrate()
with engine.connect() as connection:
    totals = sa.text("SELECT pg_typeof(max(pages))::text, count(sold) FROM books")
    assert tuple(connection.execute(totals).one()) == ("bigint", 3)
command.downgrade(config, "base")
assert sa.inspect(engine).get_table_names() == ["alembic_version"]
