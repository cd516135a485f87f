//! [`ReplicationCall`]: the functions and views of logical replication, which the node's host of it answers.

/// A function, whose arguments are those of SQL, or the rows behind a view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicationCall {
    /// `pg_current_wal_lsn` and its siblings.
    CurrentPosition,
    /// `pg_create_logical_replication_slot`.
    CreateSlot,
    /// `pg_copy_logical_replication_slot`.
    CopySlot,
    /// `pg_drop_replication_slot`.
    DropSlot,
    /// `pg_replication_slot_advance`.
    AdvanceSlot,
    /// `pg_logical_slot_get_changes` and its three siblings.
    SlotChanges {
        /// It confirms what it returns.
        consumes: bool,
        /// It returns `bytea`.
        is_binary: bool,
    },
    /// `pg_logical_emit_message`.
    EmitMessage,
    /// `pg_get_publication_tables`.
    PublicationTables,
    /// `pontoon_watch`.
    Watch,
    /// A function whose name begins with `pg_replication_origin_`.
    Origin(OriginCall),
    /// The rows of the view or catalog of this name.
    View(&'static str),
}

/// The rest of the name of a function of replication origins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "PostgreSQL's names")]
pub enum OriginCall {
    Create,
    Drop,
    Oid,
    Advance,
    Progress,
    SessionSetup,
    SessionReset,
    SessionIsSetup,
    SessionProgress,
    XactSetup,
    XactReset,
}
