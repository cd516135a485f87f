//! The admin HTTP endpoint: health checks, metrics and status pages.

pub(crate) mod cluster;
pub(crate) mod http;
pub(crate) mod metrics;
pub(crate) mod pages;
pub(crate) mod ranges;
