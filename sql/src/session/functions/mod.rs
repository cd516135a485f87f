//! The statements that call functions, and the nested sessions in which the functions run theirs.

pub(crate) mod calls;
pub(crate) mod nested;
pub(crate) mod procedure;
