//! [`ApiError`], and the JSON bodies of requests and responses.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use pontoon_client::ServerError;
use pontoon_sql::{SqlError, SqlState};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A response with status 200.
pub(super) struct JsonBody(String);

/// The outcome of a route.
pub(super) type ApiResult = Result<JsonBody, ApiError>;

impl JsonBody {
    pub(super) fn of(value: &Value) -> Self {
        Self(value.to_string())
    }

    /// `text` must be JSON.
    pub(super) fn of_text(text: String) -> Self {
        Self(text)
    }
}

impl IntoResponse for JsonBody {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

/// A refused or failed request.
pub(super) struct ApiError {
    status: StatusCode,
    error: Box<ServerError>,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, state: SqlState, message: impl Into<String>) -> Self {
        let error = Box::new(ServerError {
            code: state.code().to_owned(),
            message: message.into(),
            ..ServerError::default()
        });
        Self { status, error }
    }

    pub(super) fn of_sql(status: StatusCode, error: &SqlError) -> Self {
        let mut own = Self::new(status, error.state, error.message.to_string());
        own.error.hint = error.hint.as_ref().map(ToString::to_string);
        own
    }

    /// The error that has prevented a session.
    pub(super) fn of_session(error: ServerError) -> Self {
        let status = match error.code.as_str() {
            "53300" => StatusCode::TOO_MANY_REQUESTS,
            "28000" | "42501" => StatusCode::FORBIDDEN,
            "57P01" | "57P03" => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        let error = Box::new(error);
        Self { status, error }
    }

    pub(super) fn malformed(status: StatusCode, message: impl Into<String>) -> Self {
        Self::new(status, SqlState::PROTOCOL_VIOLATION, message)
    }

    pub(super) fn denied(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::FORBIDDEN,
            SqlState::INSUFFICIENT_PRIVILEGE,
            message,
        )
    }

    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::CONFLICT,
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        )
    }

    pub(super) fn too_many(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            SqlState::TOO_MANY_CONNECTIONS,
            message,
        )
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            SqlState::CANNOT_CONNECT_NOW,
            message,
        )
    }

    pub(super) fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.error.detail = Some(detail.into());
        self
    }

    pub(super) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.error.hint = Some(hint.into());
        self
    }
}

pub(super) fn error_json(error: &ServerError) -> Value {
    json!({
        "code": error.code,
        "message": error.message,
        "detail": error.detail,
        "hint": error.hint,
        "position": error.position.as_ref().and_then(|text| text.parse::<u64>().ok()),
        "context": error.context,
    })
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = JsonBody::of(&json!({ "error": error_json(&self.error) }));
        (self.status, body).into_response()
    }
}

/// Reads a JSON body of at most `bytes_max`. A form of another site cannot send that content type.
pub(super) async fn read_body<T: DeserializeOwned>(
    request: Request,
    bytes_max: usize,
) -> Result<T, ApiError> {
    let kind = request.headers().get(CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()?.split(';').next());
    if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json")) {
        let message = "the Content-Type must be application/json";
        return Err(ApiError::malformed(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            message,
        ));
    }
    let body = axum::body::to_bytes(request.into_body(), bytes_max)
        .await
        .map_err(|_| {
            let message = format!("the request is incomplete or larger than {bytes_max} bytes");
            ApiError::malformed(StatusCode::PAYLOAD_TOO_LARGE, message)
        })?;
    serde_json::from_slice(&body).map_err(|error| {
        ApiError::malformed(StatusCode::BAD_REQUEST, format!("invalid request: {error}"))
    })
}
