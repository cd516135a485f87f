//! Plans a *group*: nested inner, left, semi and anti joins with their conditions. Its *leaves* are the inputs that
//! are any other operator. A plan starts with one leaf and joins the others one at a time, each by a hash table or
//! by *lookups*: a run of the leaf for each row so far, with the conditions pushed into it.
//!
//! * `graph`: the leaves and conditions. `equivalence`: the conditions that equalities imply.
//! * `step`: prices one join. `search`: orders the leaves. `assemble`: builds the plan.

mod assemble;
mod equivalence;
mod graph;
mod search;
mod step;
