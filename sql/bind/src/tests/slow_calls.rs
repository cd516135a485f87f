//! Tests how constant folding depends on the thread that binds ([`Place`]). A *long* call, one of a function
//! that may run for long, is folded only on the pool for long statements: on a session thread it would block
//! other sessions.

use std::task::Poll;

use pontoon_base::interrupt::{CancelHandle, Interrupts};
use pontoon_base::scheduling::{self, Place};

use super::fixture::Fixture;
use crate::Binder;

/// Returns whether the statement is flagged as long-running, and whether a call remains unfolded.
fn long_and_unfolded(sql: &str, place: Place) -> (bool, bool) {
    let f = Fixture::new("create table t (id int primary key, v text)");
    let parsed = pontoon_parse::split(sql).unwrap();
    let cx = f.context();
    let mut binder = Binder::new(&cx);
    let (out, _) = scheduling::poll(place, || {
        Poll::Ready(binder.statement(&parsed[0].statement).unwrap())
    });
    let Poll::Ready(statement) = out else {
        panic!("nothing waits")
    };
    let has_call = format!("{statement:?}").contains("Call {");
    (binder.uses().has_long_call(), has_call)
}

#[test]
fn a_cancelled_statement_leaves_a_long_call_unfolded() {
    let sql = "select lpad('x', 3000000)";
    assert_eq!(long_and_unfolded(sql, Place::Pool), (false, false));
    let interrupts = Interrupts {
        cancel: CancelHandle::default(),
        deadline: None,
    };
    interrupts.cancel.cancel();
    let flags = interrupts.sync_scope(|| long_and_unfolded(sql, Place::Pool));
    assert_eq!(flags, (true, true), "the call ends the statement");
}

#[test]
fn long_calls_are_not_folded_on_a_session_thread() {
    for sql in [
        "select repeat('x', 10)",
        "select replace('aa', 'a', 'b')",
        "select 'aab' ~ '(a*)*b'",
        "select power(2::numeric, 10)",
    ] {
        assert_eq!(
            long_and_unfolded(sql, Place::SessionThread),
            (true, true),
            "{sql}"
        );
        assert_eq!(long_and_unfolded(sql, Place::Pool), (false, false), "{sql}");
    }
    for place in [Place::SessionThread, Place::Pool] {
        let short = "select 1 + 1, power(2::float8, 10), upper('a')";
        assert_eq!(long_and_unfolded(short, place), (false, false));
        assert_eq!(
            long_and_unfolded("select id + 1 from t", place),
            (false, true)
        );
        assert_eq!(
            long_and_unfolded("select lpad(v, 9) from t", place),
            (true, true)
        );
    }
}
