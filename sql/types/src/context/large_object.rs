//! [`LargeObjectCall`]: what a function or a catalog of large objects asks of the transaction.

use crate::oid::Oid;

/// An `i32` in the first place is the number of a descriptor.
#[derive(Clone, Copy, Debug)]
pub enum LargeObjectCall<'a> {
    /// Adds an empty object for the function of this name, and returns its OID. 0 asks for a new one.
    Create(&'static str, Oid),
    Unlink(Oid),
    /// Returns the bytes from an offset on, at most as many as follows.
    Get(Oid, i64, u64),
    /// Writes bytes at an offset.
    Put(Oid, i64, &'a [u8]),
    /// Returns a descriptor with these flags.
    Open(Oid, i32),
    Close(i32),
    /// Returns at most this many bytes.
    Read(i32, u64),
    Write(i32, &'a [u8]),
    /// Moves by an offset from the start (0), the position (1) or the end (2), and returns the position as `int8`.
    Seek(i32, i64, i32),
    /// Sets the size.
    Truncate(i32, i64),
    /// The rows of `pg_largeobject_metadata` for these objects, or for all.
    Objects(Option<&'a [Oid]>),
    /// Those of `pg_largeobject`.
    Pages(Option<&'a [Oid]>),
}
