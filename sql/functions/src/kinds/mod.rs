//! The functions of bit strings, addresses, enums and other small types.

pub(crate) mod bit;
pub(crate) mod enumeration;
pub(crate) mod inet;
pub(crate) mod lsn;
pub(crate) mod macaddr;
pub(crate) mod money;
pub(crate) mod snapshot;
pub(crate) mod tid;
