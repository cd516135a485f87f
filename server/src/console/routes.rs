//! The routes of the console, and its embedded files. `docs/reference/api.md` describes the API.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};

use super::error::ApiError;
use super::state::Console;
use super::tokens::digest_of;
use super::{charts, cluster, demo, events, guard, login, nodes, ranges, statements};

/// Name, content type and text of each file that `scripts/console build` makes.
const FILES: [(&str, &str, &str); 5] = [
    (
        "index.html",
        "text/html; charset=utf-8",
        include_str!("../../console/dist/index.html"),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        include_str!("../../console/dist/console.js"),
    ),
    (
        "console.css",
        "text/css; charset=utf-8",
        include_str!("../../console/dist/console.css"),
    ),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../../console/dist/icon.svg"),
    ),
    (
        "licenses.txt",
        "text/plain; charset=utf-8",
        include_str!("../../console/dist/licenses.txt"),
    ),
];

/// The entity tag of all files.
static BUNDLE_TAG: LazyLock<String> =
    LazyLock::new(|| format!("\"{}\"", digest_of(&FILES.map(|(.., text)| text).concat())));

/// The routes under `/console` and `/api/v1`.
pub(crate) fn router(console: Arc<Console>) -> Router {
    Router::new()
        .route("/console", get(Redirect::temporary("/console/")))
        .route(
            "/console/",
            get(|headers| file(Path("index.html".to_owned()), headers)),
        )
        .route("/console/{name}", get(file))
        .route("/api/v1/login", post(login::log_in))
        .route("/api/v1/logout", post(login::log_out))
        .route("/api/v1/session", get(login::session))
        .route("/api/v1/sql", post(statements::run))
        .route("/api/v1/cluster", get(cluster::report))
        .route("/api/v1/ranges", get(ranges::list))
        .route("/api/v1/events", get(events::list))
        .route("/api/v1/history", get(charts::history))
        .route("/api/v1/nodes/{node}/drain", post(nodes::drain))
        .route(
            "/api/v1/nodes/{node}/decommission",
            post(nodes::decommission),
        )
        .route(
            "/api/v1/nodes/{node}/recommission",
            post(nodes::recommission),
        )
        .route("/api/v1/join-command", post(nodes::join_command))
        .route("/api/v1/demo", get(demo::report))
        .route("/api/v1/demo/load", post(demo::set_load))
        .route("/api/v1/demo/nodes/{node}", post(demo::set_node))
        .route(
            "/api/{*rest}",
            any(async || no_route(StatusCode::NOT_FOUND)),
        )
        .method_not_allowed_fallback(async || no_route(StatusCode::METHOD_NOT_ALLOWED))
        .layer(from_fn(guard::guard))
        .with_state(console)
}

fn no_route(status: StatusCode) -> ApiError {
    ApiError::malformed(status, "there is no such route")
}

async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Some((_, kind, text)) = FILES.into_iter().find(|(own, ..)| *own == name) else {
        return no_route(StatusCode::NOT_FOUND).into_response();
    };
    let caching = [(ETAG, BUNDLE_TAG.as_str()), (CACHE_CONTROL, "no-cache")];
    match headers
        .get(IF_NONE_MATCH)
        .is_some_and(|tag| *tag == *BUNDLE_TAG)
    {
        true => (StatusCode::NOT_MODIFIED, caching).into_response(),
        false => (caching, [(CONTENT_TYPE, kind)], text).into_response(),
    }
}
