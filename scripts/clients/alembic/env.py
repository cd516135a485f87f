from alembic import context

attributes = context.config.attributes
with attributes["engine"].begin() as connection:
    context.configure(connection, target_metadata=attributes["metadata"], compare_server_default=True)
    context.run_migrations()
