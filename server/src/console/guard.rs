//! Checks where a request comes from, before any route sees it, and adds the headers that confine the pages.
//!
//! Without TLS, both the client's address and the `Host` must be loopback: the first keeps passwords off the
//! network, and the second keeps out a site whose name resolves to this machine. With TLS the browser checks the name.

use std::net::IpAddr;

use axum::Extension;
use axum::extract::Request;
use axum::http::header::{self, HeaderName};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use pontoon_sql::SqlState;

use super::error::ApiError;
use crate::admin::HttpClient;

/// CodeMirror and uPlot set styles from scripts, hence `unsafe-inline` for styles alone.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
img-src 'self' data: blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
    (header::CACHE_CONTROL, "no-store"),
];

pub(super) async fn guard(
    Extension(client): Extension<HttpClient>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = match refusal(&client, &request) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    };
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

fn is_loopback(host: &Authority) -> bool {
    let name = host.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost")
        || name
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
}

fn refusal(client: &HttpClient, request: &Request) -> Option<Response> {
    let text = |name: &str| {
        request
            .headers()
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    };
    let refused = |message: &str| {
        ApiError::new(
            StatusCode::FORBIDDEN,
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            message,
        )
    };
    let host = text("host").filter(|host| !host.contains('@'));
    let Some(host) = host.and_then(|host| host.parse::<Authority>().ok()) else {
        return Some(
            ApiError::malformed(StatusCode::BAD_REQUEST, "the request has no valid Host")
                .into_response(),
        );
    };
    let (is_api, is_encrypted) = (
        request.uri().path().starts_with("/api/"),
        client.encryption.is_some(),
    );
    let is_local = client.address.ip().to_canonical().is_loopback() && is_loopback(&host);
    if !is_encrypted && !is_local {
        return Some(match client.may_encrypt && !is_api {
            true => Redirect::temporary(&format!("https://{host}/console/")).into_response(),
            false => refused("the console needs HTTPS, unless it is opened on its machine as localhost")
                .with_hint("A node offers HTTPS if --listen-admin is not on loopback, or with --tls-cert or --tls-name.")
                .into_response(),
        });
    }
    let own_origin = format!("{}://{host}", if is_encrypted { "https" } else { "http" });
    let is_foreign = text("origin").is_some_and(|origin| !origin.eq_ignore_ascii_case(&own_origin))
        || text("sec-fetch-site").is_some_and(|site| !matches!(site, "same-origin" | "none"));
    (is_api && is_foreign).then(|| refused("requests from other sites are refused").into_response())
}
