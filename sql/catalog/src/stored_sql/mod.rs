//! Reads and prints the SQL that descriptors hold as text.
//!
//! * `named_relations`: relations that a stored expression names, as in `nextval('s')`.
//! * `defined_names`, `column_reference`, `constants`: how stored SQL refers to relations, columns and values.
//! * `pretty`: removes redundant parentheses from printed expressions.
//! * `syntax`: finds a sequence of tokens.

pub mod column_reference;
pub mod constants;
pub mod defined_names;
pub mod named_relations;
pub mod pretty;
pub mod syntax;
